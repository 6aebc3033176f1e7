apiVersion: apps/v1
kind: Deployment
metadata:
  name: gitea
spec:
  strategy: {type: Recreate}
  selector:
    matchLabels: {app: gitea}
  template:
    metadata:
      labels: {app: gitea}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      dnsPolicy: Default
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        runAsGroup: 1000
        seccompProfile: {type: RuntimeDefault}
      initContainers:
        - name: prepare
          image: docker.gitea.com/gitea:1.27.2-rootless
          command:
            - /bin/sh
            - -ec
            - |
              cd /etc/gitea
              # A master of release 8 sets no APP_URL.
              url=${APP_URL:-http://$APP_HOST:$APP_PORT}
              # ROOT_URL follows the address, unless a person has changed it. Release 8 has left no note of it.
              was=$(cat address 2>/dev/null || echo 'http://[a-z0-9-]*\.local:[0-9]*')
              if [ "$was" != "$url" ]; then
                if [ -s app.ini ]; then
                  (umask 077; sed "s|^ROOT_URL *= *$was/\$|ROOT_URL = $url/|" app.ini >app.ini.new)
                  sync app.ini.new
                  mv app.ini.new app.ini
                fi
                echo "$url" >address.new
                sync address.new
                mv address.new address
              fi
              [ ! -e prepared ] || exit 0
              mkdir -p "$HOME" "$GITEA_CUSTOM" "$GITEA_TEMP" /var/lib/gitea/data
              # Written once, so that later changes by a person last.
              if [ ! -s app.ini ]; then
                key=$(gitea generate secret SECRET_KEY)
                (umask 077; cat >app.ini.new) <<END
              APP_NAME = Gitea
              RUN_USER = git
              RUN_MODE = prod
              WORK_PATH = /var/lib/gitea

              [server]
              APP_DATA_PATH = /var/lib/gitea
              DOMAIN = $APP_HOST
              ROOT_URL = $url/
              ; At a plain port people also open it by its number.
              PUBLIC_URL_DETECTION = auto
              START_SSH_SERVER = true
              SSH_LISTEN_PORT = 2222
              SSH_PORT = 30022
              LFS_START_SERVER = true
              OFFLINE_MODE = true

              [database]
              DB_TYPE = sqlite3
              PATH = /var/lib/gitea/data/gitea.db

              [repository]
              ROOT = /var/lib/gitea/git/repositories

              [lfs]
              PATH = /var/lib/gitea/git/lfs

              [security]
              INSTALL_LOCK = true
              SECRET_KEY = $key

              [service]
              DISABLE_REGISTRATION = true
              REQUIRE_SIGNIN_VIEW = true

              [openid]
              ENABLE_OPENID_SIGNIN = false
              ENABLE_OPENID_SIGNUP = false

              [session]
              PROVIDER = file
              PROVIDER_CONFIG = /var/lib/gitea/data/sessions

              [cron.update_checker]
              ENABLED = false

              [log]
              ; A line for each probe would wear the card.
              logger.router.MODE =
              logger.xorm.MODE =
              END
                sync app.ini.new
                mv app.ini.new app.ini
              fi
              gitea migrate
              admins=$(gitea admin user list --admin)
              if ! echo "$admins" | grep -q '^[0-9][0-9]* '; then
                gitea admin user create --admin --must-change-password=false \
                  --username "$ADMIN_USER" --email "admin@$APP_HOST" --password "$ADMIN_PASSWORD"
              fi
              sync app.ini /var/lib/gitea/data/gitea.db*
              touch prepared
          envFrom:
            - configMapRef: {name: answers}
            - secretRef: {name: passwords}
          resources:
            requests: {cpu: 100m, memory: 256Mi}
            limits: {memory: 1Gi}
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, subPath: data, mountPath: /var/lib/gitea}
            - {name: data, subPath: config, mountPath: /etc/gitea}
            - {name: tmp, mountPath: /tmp}
      containers:
        - name: gitea
          image: docker.gitea.com/gitea:1.27.2-rootless
          ports:
            - {name: http, containerPort: 3000}
            - {name: ssh, containerPort: 2222}
          readinessProbe:
            httpGet: {path: /api/healthz, port: http}
            periodSeconds: 2
            timeoutSeconds: 5
          livenessProbe:
            httpGet: {path: /api/healthz, port: http}
            # After an update Gitea converts its database before it listens.
            initialDelaySeconds: 600
            periodSeconds: 30
            timeoutSeconds: 10
            failureThreshold: 6
          resources:
            requests: {cpu: 100m, memory: 256Mi}
            limits: {memory: 1Gi}
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, subPath: data, mountPath: /var/lib/gitea}
            - {name: data, subPath: config, mountPath: /etc/gitea}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: data
          persistentVolumeClaim: {claimName: data}
        - name: tmp
          emptyDir: {}
---
apiVersion: v1
kind: Service
metadata:
  name: gitea
  annotations:
    relevo.dev/ports: http
spec:
  type: NodePort
  selector: {app: gitea}
  ports:
    - {name: http, port: 3000, targetPort: http, nodePort: 30081}
    - {name: ssh, port: 2222, targetPort: ssh, nodePort: 30022}
