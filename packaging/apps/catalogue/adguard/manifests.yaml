apiVersion: apps/v1
kind: Deployment
metadata:
  name: adguard
spec:
  strategy: {type: Recreate}
  selector:
    matchLabels: {app: adguard}
  template:
    metadata:
      labels: {app: adguard}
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
          # AdGuard Home has no command that hashes a password, and this image has htpasswd.
          image: docker.io/library/httpd:2.4.68-alpine
          command:
            - sh
            - -euc
            - |
              # Without this file AdGuard Home opens its installer to anybody.
              file=/opt/adguardhome/conf/AdGuardHome.yaml
              if [ -s "$file" ]; then exit 0; fi

              entry=$(printf '%s\n' "$ADMIN_PASSWORD" | htpasswd -niB -C 10 user)
              umask 077
              cat >"$file.new" <<END
              schema_version: 34
              http:
                address: 0.0.0.0:3000
              users:
                - name: '$ADMIN_USER'
                  password: '${entry#user:}'
              dns:
                bind_hosts: [0.0.0.0]
                port: 1053
                # Behind the load balancer the whole household counts as one client.
                ratelimit: 500
                # The board's own resolver may be this very server.
                use_private_ptr_resolvers: false
              querylog:
                # The default of 90 days can fill a small card.
                interval: 168h
              END
              sync "$file.new"
              mv "$file.new" "$file"
          envFrom:
            - configMapRef: {name: answers}
            - secretRef: {name: passwords}
          resources:
            requests: {cpu: 50m, memory: 16Mi}
            limits: {memory: 64Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /opt/adguardhome/conf, subPath: conf}
      containers:
        - name: adguard
          image: docker.io/adguard/adguardhome:v0.107.79
          args:
            - --no-check-update
            - --config
            - /opt/adguardhome/conf/AdGuardHome.yaml
            - --work-dir
            - /opt/adguardhome/work
          ports:
            - {name: http, containerPort: 3000}
            - {name: dns-udp, containerPort: 1053, protocol: UDP}
            - {name: dns-tcp, containerPort: 1053, protocol: TCP}
          startupProbe:
            httpGet: {path: /login.html, port: http}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 150
          readinessProbe:
            tcpSocket: {port: dns-tcp}
            periodSeconds: 5
            timeoutSeconds: 5
          livenessProbe:
            httpGet: {path: /login.html, port: http}
            periodSeconds: 30
            timeoutSeconds: 10
            failureThreshold: 6
          resources:
            requests: {cpu: 50m, memory: 128Mi}
            limits: {memory: 512Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            # The program's file carries this capability, and the kernel refuses to run it without.
            capabilities: {drop: [ALL], add: [NET_BIND_SERVICE]}
          volumeMounts:
            - {name: data, mountPath: /opt/adguardhome/conf, subPath: conf}
            - {name: data, mountPath: /opt/adguardhome/work, subPath: work}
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
  name: adguard
spec:
  type: NodePort
  selector: {app: adguard}
  ports:
    - {name: http, port: 80, targetPort: http, nodePort: 30087}
---
apiVersion: v1
kind: Service
metadata:
  name: dns
  annotations:
    relevo.dev/publish: "false"
spec:
  # Devices ask only at port 53, which is outside the range of node ports.
  type: LoadBalancer
  allocateLoadBalancerNodePorts: false
  # A board with a public address must not resolve names for the whole Internet.
  loadBalancerSourceRanges: [10.0.0.0/8, 100.64.0.0/10, 172.16.0.0/12, 192.168.0.0/16]
  selector: {app: adguard}
  ports:
    - {name: dns-udp, port: 53, targetPort: dns-udp, protocol: UDP}
    - {name: dns-tcp, port: 53, targetPort: dns-tcp, protocol: TCP}
