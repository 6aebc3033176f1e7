name: DokuWiki
about:
  en: A wiki for recipes, instructions and everything else your household wants to remember.
  es: Una wiki para las recetas, las instrucciones y todo lo que quieras recordar en casa.
  ca: Un wiki per a les receptes, les instruccions i tot allò que vulguis recordar a casa.
version: "2026-07-14c"
licence: GPL-2.0
upstream: https://www.dokuwiki.org
icon: M12 7C10 5 6 5 3 5v13c3 0 7 0 9 2 2-2 6-2 9-2V5c-3 0-7 0-9 2v13
architectures: [amd64, arm64]
memory: 256Mi
https: true
data:
  owner: "1000:1000"
  folders: [storage]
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
  - key: WIKI_LANGUAGE
    type: choice
    choices: [en, es, ca]
    default: en
    once: true
    label:
      en: Language of the menus
      es: Idioma de los menús
      ca: Llengua dels menús
  - key: PUBLIC_READING
    type: bool
    default: "false"
    once: true
    label:
      en: Let people read without logging in
      es: Permitir la lectura sin iniciar sesión
      ca: Permet la lectura sense iniciar la sessió
