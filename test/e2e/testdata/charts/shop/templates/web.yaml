apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: uploads}
spec: {{ include "shop.claim" . }}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  strategy: {type: Recreate}
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web, release: {{ .Release.Name }}}}
    spec:
      {{- include "shop.pod" . | nindent 6 }}
      volumes: [{name: uploads, persistentVolumeClaim: {claimName: uploads}}]
      containers:
        - name: web
          image: {{ .Values.image }}
          # The file id tells one volume from another. The lab has no cluster DNS.
          command:
            - sh
            - -ec
            - |
              [ -s /uploads/id ] || cat /proc/sys/kernel/random/uuid >/uploads/id
              PGCONNECT_TIMEOUT=2 psql -h "$DB_0_SERVICE_HOST" -c 'select 1'
              trap exit TERM
              httpd -f -p 8080 -h /uploads &
              wait
          readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 2}
          volumeMounts: [{name: uploads, mountPath: /uploads}]
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec:
  type: NodePort
  selector: {app: web}
  ports: [{port: 8080, nodePort: {{ .Values.web.nodePort }}}]
