apiVersion: apps/v1
kind: Deployment
metadata:
  name: mosquitto
spec:
  strategy: {type: Recreate}
  selector:
    matchLabels: {app: mosquitto}
  template:
    metadata:
      labels: {app: mosquitto}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      dnsPolicy: Default
      securityContext:
        runAsNonRoot: true
        runAsUser: 1883
        runAsGroup: 1883
        seccompProfile: {type: RuntimeDefault}
      initContainers:
        # Nobody can change a password inside Mosquitto. So the login is made anew at each start, and follows the answers.
        - name: prepare
          image: docker.io/library/eclipse-mosquitto:2.1.2-alpine
          command:
            - /bin/sh
            - -ec
            - |
              cd /mosquitto/config
              umask 077
              rm -f passwords
              mosquitto_passwd -c -b passwords "$ADMIN_USER" "$ADMIN_PASSWORD"
              cat >mosquitto.conf <<'END'
              listener 1883
              allow_anonymous false
              password_file /mosquitto/config/passwords
              persistence true
              # Each save rewrites the whole database, so it goes to memory. A timed save would also write while idle.
              persistence_location /mosquitto/live/
              autosave_on_changes true
              autosave_interval 1
              # Lines for each probe and each save would wear the card.
              connection_messages false
              log_type error
              log_type warning
              END
              case $APP_URL in mqtts:*)
                printf '%s\n' 'certfile /mosquitto/tls/tls.crt' 'keyfile /mosquitto/tls/tls.key' >>mosquitto.conf
              esac
          envFrom:
            - configMapRef: {name: answers}
            - secretRef: {name: passwords}
          resources:
            requests: {cpu: 10m, memory: 32Mi}
            limits: {memory: 256Mi}
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: config, mountPath: /mosquitto/config}
      containers:
        - name: mosquitto
          image: docker.io/library/eclipse-mosquitto:2.1.2-alpine
          # Writes the database to the disk if it has changed: at most every five minutes, and when the broker stops.
          # The broker reads a renewed certificate at SIGHUP, and keeps its connections.
          command:
            - /bin/sh
            - -c
            - |
              live=/mosquitto/live/mosquitto.db
              disk=/mosquitto/data/mosquitto.db
              replace() { cp "$1" "$2.$3" && sync "$2.$3" && mv "$2.$3" "$2"; }
              changed() { [ -e $live ] && ! cmp -s $live $disk; }
              if [ -e $disk ] && [ ! -e $live ]; then
                replace $disk $live first || exit
              fi
              certificate() { cat /mosquitto/tls/tls.crt 2>/dev/null; }

              served=$(certificate)
              mosquitto -c /mosquitto/config/mosquitto.conf &
              broker=$!
              while sleep 5; do
                if next=$(certificate) && [ "$next" != "$served" ]; then
                  served=$next
                  kill -HUP $broker
                fi
                if changed; then
                  replace $live $disk next
                  sleep 300
                fi
              done &
              saver=$!
              trap 'kill $broker; wait $broker' TERM INT
              wait $broker
              status=$?

              kill $saver
              if changed; then
                replace $live $disk last || exit
              fi
              exit $status
          ports:
            - {name: mqtt, containerPort: 1883}
          readinessProbe:
            tcpSocket: {port: mqtt}
            periodSeconds: 2
          resources:
            requests: {cpu: 10m, memory: 32Mi}
            limits: {memory: 256Mi}
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: config, mountPath: /mosquitto/config, readOnly: true}
            - {name: data, subPath: data, mountPath: /mosquitto/data}
            - {name: live, mountPath: /mosquitto/live}
            - {name: tls, mountPath: /mosquitto/tls, readOnly: true}
      volumes:
        - name: data
          persistentVolumeClaim: {claimName: data}
        - name: config
          emptyDir: {}
        - name: live
          emptyDir: {medium: Memory}
        - name: tls
          secret: {secretName: relevo-tls, optional: true}
---
apiVersion: v1
kind: Service
metadata:
  name: mosquitto
spec:
  type: NodePort
  selector: {app: mosquitto}
  ports:
    - {name: mqtt, port: 1883, targetPort: mqtt, nodePort: 31883}
