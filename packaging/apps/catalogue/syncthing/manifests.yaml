apiVersion: apps/v1
kind: Deployment
metadata:
  name: syncthing
spec:
  strategy: {type: Recreate}
  selector:
    matchLabels: {app: syncthing}
  template:
    metadata:
      labels: {app: syncthing}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      dnsPolicy: Default
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        runAsGroup: 1000
        seccompProfile: {type: RuntimeDefault}
      hostname: syncthing # other devices show this name
      initContainers:
        - name: prepare
          image: docker.io/syncthing/syncthing:2.1.3
          command:
            - /bin/sh
            - -ec
            - |
              cd /var/syncthing
              [ ! -e config ] || exit 0
              # The folder gets its name last, so that Syncthing never finds settings without a login.
              rm -rf config.new
              printf '%s\n' "$ADMIN_PASSWORD" | STHOMEDIR=$PWD/config.new \
                syncthing generate --no-port-probing --gui-user="$ADMIN_USER" --gui-password=-
              # No reports to upstream. No requests to open a port either: a pod's router is its board.
              sed -i -e 's|<urAccepted>0<|<urAccepted>-1<|' -e 's|<natEnabled>true<|<natEnabled>false<|' \
                -e 's|<crashReportingEnabled>true<|<crashReportingEnabled>false<|' config.new/config.xml
              sync config.new/* config.new
              mv config.new config
          envFrom:
            - configMapRef: {name: answers}
            - secretRef: {name: passwords}
          resources:
            requests: {cpu: 50m, memory: 128Mi}
            limits: {memory: 1Gi}
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, subPath: data, mountPath: /var/syncthing}
            - {name: tmp, mountPath: /tmp}
      containers:
        - name: syncthing
          image: docker.io/syncthing/syncthing:2.1.3
          env:
            - {name: STNOUPGRADE, value: "true"}
            - {name: STNOBROWSER, value: "true"}
          ports:
            - {name: http, containerPort: 8384}
            - {name: sync, containerPort: 22000}
            - {name: quic, containerPort: 22000, protocol: UDP}
          readinessProbe:
            httpGet: {path: /rest/noauth/health, port: http}
            periodSeconds: 2
            timeoutSeconds: 5
          livenessProbe:
            httpGet: {path: /rest/noauth/health, port: http}
            # After an update Syncthing may convert its database first.
            initialDelaySeconds: 600
            periodSeconds: 30
            timeoutSeconds: 10
            failureThreshold: 6
          resources:
            requests: {cpu: 50m, memory: 128Mi}
            limits: {memory: 1Gi}
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, subPath: data, mountPath: /var/syncthing}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: data
          persistentVolumeClaim: {claimName: data}
        - name: tmp
          emptyDir: {}
---
# Broadcasts of the LAN do not reach a pod. Give other devices the address tcp://syncthing.local:30220.
apiVersion: v1
kind: Service
metadata:
  name: syncthing
  annotations:
    relevo.dev/ports: http
spec:
  type: NodePort
  selector: {app: syncthing}
  ports:
    - {name: http, port: 8384, targetPort: http, nodePort: 30082}
    - {name: sync, port: 22000, targetPort: sync, nodePort: 30220}
    - {name: quic, port: 22000, targetPort: quic, nodePort: 30220, protocol: UDP}
