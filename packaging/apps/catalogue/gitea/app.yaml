name: Gitea
about:
  en: Keep your Git repositories at home, with issues, boards and a wiki.
  es: Guarda en casa tus repositorios de Git, con incidencias, tableros y una wiki.
  ca: Desa a casa els teus repositoris de Git, amb incidències, taulers i una wiki.
version: "1.27.2"
licence: MIT
upstream: https://about.gitea.com
icon: M7 7a2 2 0 1 0 0-4a2 2 0 0 0 0 4v10a2 2 0 1 0 0 4a2 2 0 0 0 0-4M17 9a2 2 0 1 0 0-4a2 2 0 0 0 0 4c0 4-10 2-10 7
architectures: [amd64, arm64]
memory: 256Mi
https: true
data:
  owner: "1000:1000"
  folders: [data, config]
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
