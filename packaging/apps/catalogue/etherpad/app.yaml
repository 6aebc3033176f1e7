name: Etherpad
about:
  en: Write notes and lists together, and see what the others type as they type it.
  es: Escribe notas y listas en grupo y ve al instante lo que teclean los demás.
  ca: Escriu notes i llistes en grup i mira a l'instant què hi escriuen els altres.
version: "3.3.3"
licence: Apache-2.0
upstream: https://etherpad.org
icon: M13 3H4v18h14v-6 M8 8h3 M8 12h1 M12 16l1-4 6-7 3 3-6 7z
architectures: [amd64, arm64]
memory: 512Mi
https: true
data:
  owner: "5001:5001"
  folders: [var]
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
  - key: GUEST_PASSWORD
    type: password
    label:
      en: Password of the user "guest", for everyone else who writes
      es: Contraseña del usuario «guest», para las demás personas que escriban
      ca: Contrasenya de l'usuari «guest», per a les altres persones que hi escriguin
