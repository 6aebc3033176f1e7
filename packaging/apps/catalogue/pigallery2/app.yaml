name: PiGallery2
about:
  en: Upload your photos and videos, and browse them by folder, date or place.
  es: Sube tus fotos y vídeos y explóralos por carpeta, fecha o lugar.
  ca: Puja les teves fotos i vídeos i explora'ls per carpeta, data o lloc.
version: "3.5.2"
licence: MIT
upstream: https://github.com/bpatrik/pigallery2
icon: M3 4h18v16H3z M3 17l6-6 5 5 3-2 4 4 M15 8.5a1 1 0 1 0 2 0a1 1 0 1 0-2 0
architectures: [amd64, arm64]
memory: 1Gi
https: true
data:
  owner: "1000:1000"
  folders: [images, config, db, thumbnails]
questions:
  - key: ADMIN_USER
    type: name
    default: admin
    once: true
    label:
      en: Administrator's user name
      es: Nombre de usuario del administrador
      ca: Nom d'usuari de l'administrador
  - key: ADMIN_PASSWORD
    type: password
    once: true
    label:
      en: Administrator's password
      es: Contraseña del administrador
      ca: Contrasenya de l'administrador
