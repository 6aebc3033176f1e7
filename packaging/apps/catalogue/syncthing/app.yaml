name: Syncthing
about:
  en: Keep folders the same on your computers and phones, with a copy that is always on.
  es: Mantén las mismas carpetas en tus ordenadores y móviles, con una copia siempre disponible.
  ca: Mantén les mateixes carpetes als teus ordinadors i mòbils, amb una còpia sempre disponible.
version: "2.1.3"
licence: MPL-2.0
upstream: https://syncthing.net
icon: M4 8h15M15 4l4 4-4 4M20 16H5M9 12l-4 4 4 4
architectures: [amd64, arm64, arm]
memory: 128Mi
https: true
data:
  owner: "1000:1000"
  folders: [data]
questions:
  - key: ADMIN_USER
    type: name
    default: admin
    once: true
    label: {en: User name, es: Nombre de usuario, ca: Nom d'usuari}
  - key: ADMIN_PASSWORD
    type: password
    once: true
    label: {en: Password, es: Contraseña, ca: Contrasenya}
