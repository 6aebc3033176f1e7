apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  replicas: {{ .Values.database.replicas }}
  selector: {matchLabels: {app: db}}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {{ include "shop.claim" . }}
  template:
    metadata: {labels: {app: db, release: {{ .Release.Name }}}}
    spec:
      {{- include "shop.pod" . | nindent 6 }}
      containers:
        - name: postgres
          image: {{ .Values.image }}
          env: [{name: PGDATA, value: /data/pg}]
          command:
            - sh
            - -ec
            - |
              if ! [ -d $PGDATA ]; then
                rm -rf $PGDATA.new
                initdb --auth=trust --no-locale $PGDATA.new
                echo 'host all all all trust' >>$PGDATA.new/pg_hba.conf
                mv $PGDATA.new $PGDATA
              fi
              sleep {{ .Values.database.startSeconds }}
              exec postgres -h '*'
          readinessProbe: {exec: {command: [pg_isready, -q]}, periodSeconds: 2, timeoutSeconds: 5}
          volumeMounts: [{name: data, mountPath: /data}]
{{- range $i := until (int .Values.database.replicas) }}
---
apiVersion: v1
kind: Service
metadata: {name: db-{{ $i }}}
spec:
  type: NodePort
  selector: {statefulset.kubernetes.io/pod-name: db-{{ $i }}}
  ports: [{port: 5432, nodePort: {{ add $.Values.database.nodePort $i }}}]
{{- end }}
