apiVersion: apps/v1
kind: Deployment
metadata:
  name: etherpad
spec:
  strategy: {type: Recreate}
  selector:
    matchLabels: {app: etherpad}
  template:
    metadata:
      labels: {app: etherpad}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      dnsPolicy: Default
      securityContext:
        runAsNonRoot: true
        runAsUser: 5001
        runAsGroup: 5001
        seccompProfile: {type: RuntimeDefault}
      initContainers:
        - name: prepare
          image: docker.io/etherpad/etherpad:3.3.3
          command:
            - node
            - -e
            - |
              const fs = require('fs');
              const env = process.env;

              // Etherpad would turn a password like 01234567 into a number if it came from the environment.
              // It takes a text like ${NAME} for a variable, but leaves a variable's default as it is.
              const text = (s) => s.startsWith('${') ? '${NOT_SET:' + s + '}' : s;
              const settings = {
                ip: '0.0.0.0',
                port: 9001,
                skinName: 'colibris',
                dbType: 'sqlite',
                dbSettings: {filename: 'var/etherpad.sqlite'},
                requireAuthentication: true,
                // Only the ingress controller is believed about the scheme and the client.
                trustProxy: (env.APP_URL ?? '').startsWith('https:'),
                users: {
                  guest: {password: text(env.GUEST_PASSWORD), is_admin: false},
                  [env.ADMIN_USER]: {password: text(env.ADMIN_PASSWORD), is_admin: true},
                },
                // The image's own settings have API clients with well-known secrets.
                sso: {clients: []},
                showSettingsInAdminPage: false,
                enableMetrics: false,
                updates: {tier: 'off'},
                privacy: {updateCheck: false, pluginCatalog: false},
                // Behind a node port or a load balancer all writers share one address, and so one allowance.
                commitRateLimiting: {duration: 1, points: 100},
              };
              // Etherpad drops a comma before a closing bracket, even inside a text.
              const json = JSON.stringify(settings).replace(/,(?=[\]}])/g, '\\u002c');
              fs.writeFileSync('/run/etherpad/settings.json', json, {mode: 0o600});

              // Etherpad does not start if a power cut has left this list half written.
              const plugins = '/opt/etherpad-lite/var/installed_plugins.json';
              try {
                JSON.parse(fs.readFileSync(plugins, 'utf8'));
              } catch {
                fs.writeFileSync(plugins, '{"plugins":[]}');
              }
          envFrom:
            - configMapRef: {name: answers}
            - secretRef: {name: passwords}
          resources:
            requests: {cpu: 50m, memory: 64Mi}
            limits: {memory: 192Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /opt/etherpad-lite/var, subPath: var}
            - {name: settings, mountPath: /run/etherpad}
      containers:
        - name: etherpad
          image: docker.io/etherpad/etherpad:3.3.3
          ports:
            - {name: http, containerPort: 9001}
          startupProbe:
            httpGet: {path: /health, port: http}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 300
          readinessProbe:
            httpGet: {path: /health, port: http}
            periodSeconds: 5
            timeoutSeconds: 5
          livenessProbe:
            httpGet: {path: /health, port: http}
            periodSeconds: 30
            timeoutSeconds: 10
            failureThreshold: 6
          resources:
            requests: {cpu: 100m, memory: 384Mi}
            limits: {memory: 1Gi}
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /opt/etherpad-lite/var, subPath: var}
            - {name: settings, mountPath: /opt/etherpad-lite/settings.json, subPath: settings.json, readOnly: true}
      volumes:
        - name: data
          persistentVolumeClaim: {claimName: data}
        - name: settings
          emptyDir: {medium: Memory, sizeLimit: 1Mi}
---
apiVersion: v1
kind: Service
metadata:
  name: etherpad
spec:
  type: NodePort
  selector: {app: etherpad}
  ports:
    - {name: http, port: 80, targetPort: http, nodePort: 30085}
