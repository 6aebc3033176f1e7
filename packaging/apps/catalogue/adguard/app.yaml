name: AdGuard Home
about:
  en: Block adverts and trackers on every device at home that uses it as its DNS server.
  es: Bloquea anuncios y rastreadores en todos los dispositivos de casa que lo usen como servidor DNS.
  ca: Bloca anuncis i rastrejadors a tots els dispositius de casa que el facin servir com a servidor DNS.
version: "0.107.79"
licence: GPL-3.0
upstream: https://github.com/AdguardTeam/AdGuardHome
icon: M3 4h18l-7 9v6l-4 2v-8z
architectures: [amd64, arm64, arm]
memory: 256Mi
https: true
data:
  owner: "1000:1000"
  folders: [conf, work]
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
