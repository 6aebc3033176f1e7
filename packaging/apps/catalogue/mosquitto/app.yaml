name: Mosquitto
about:
  en: Let the sensors and switches of your home exchange messages by MQTT.
  es: Permite que los sensores e interruptores de tu casa intercambien mensajes por MQTT.
  ca: Permet que els sensors i interruptors de casa teva intercanviïn missatges per MQTT.
version: "2.1.2"
licence: EPL-2.0 OR BSD-3-Clause
upstream: https://mosquitto.org
icon: M4 5h16v11h-9l-4 4v-4H4zM8 9h8M8 12h5
architectures: [amd64, arm64]
memory: 32Mi
https: true
data:
  owner: "1883:1883"
  folders: [data]
questions:
  - key: ADMIN_USER
    type: name
    default: admin
    label: {en: User name, es: Nombre de usuario, ca: Nom d'usuari}
  - key: ADMIN_PASSWORD
    type: password
    label: {en: Password, es: Contraseña, ca: Contrasenya}
