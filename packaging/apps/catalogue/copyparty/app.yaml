name: copyparty
about:
  en: Keep your household's files in one place, and reach them from a browser or as a network drive.
  es: Guarda los archivos de casa en un solo lugar y ábrelos desde el navegador o como unidad de red.
  ca: Desa els fitxers de casa en un sol lloc i obre'ls des del navegador o com a unitat de xarxa.
version: "1.20.21"
licence: MIT
upstream: https://github.com/9001/copyparty
icon: M3 5h6l2 3h10v12H3z M12 17v-5 M9.5 14l2.5-2.5 2.5 2.5
architectures: [amd64, arm64, arm]
memory: 256Mi
https: true
data:
  owner: "1000:1000"
  folders: [files, config]
questions:
  - key: ADMIN_USER
    type: name
    default: admin
    label:
      en: Administrator's user name
      es: Nombre de usuario del administrador
      ca: Nom d'usuari de l'administrador
  - key: ADMIN_PASSWORD
    type: password
    label:
      en: Administrator's password
      es: Contraseña del administrador
      ca: Contrasenya de l'administrador
