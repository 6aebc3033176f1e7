apiVersion: apps/v1
kind: Deployment
metadata:
  name: copyparty
spec:
  strategy: {type: Recreate}
  selector:
    matchLabels: {app: copyparty}
  template:
    metadata:
      labels: {app: copyparty}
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
          image: ghcr.io/9001/copyparty-ac:1.20.21
          command:
            - python3
            - -c
            - |
              import argparse, os, pathlib, secrets, sys
              from copyparty.pwhash import PWHash

              if len(os.environ["ADMIN_PASSWORD"].encode()) > 64:
                  sys.exit("The password is too long: copyparty's login page takes 64 bytes at most.")

              # A password changed in copyparty holds only while the hash below stays the same.
              salt_file = pathlib.Path("/cfg/salt")
              if not salt_file.exists():
                  with open("/cfg/salt.new", "w") as new:
                      new.write(secrets.token_hex(16))
                      new.flush()
                      os.fsync(new.fileno())
                  os.replace("/cfg/salt.new", salt_file)
              salt = salt_file.read_text()

              # The configuration has no quoting, so only a hash can stand for any password.
              user = os.environ["ADMIN_USER"]
              hasher = PWHash(argparse.Namespace(ah_alg="scrypt", ah_salt=salt))
              hashed = hasher.hash(user + ":" + os.environ["ADMIN_PASSWORD"])
              # Unless it believes the ingress controller that the page is https, it refuses each login as cross-site.
              # At a plain port a client could forge those headers.
              behind_ingress = os.environ.get("APP_URL", "").startswith("https:")
              proxy = "xff-src: lan\n  rproxy: -1" if behind_ingress else ""
              pathlib.Path("/run/copyparty/account.conf").write_text(f"""\
              [global]
                usernames
                ah-alg: scrypt
                ah-salt: {salt}
                {proxy}
              [accounts]
                {user}: {hashed}
              [/]
                /w
                accs:
                  A: {user}
              """)
          envFrom:
            - configMapRef: {name: answers}
            - secretRef: {name: passwords}
          resources:
            requests: {cpu: 50m, memory: 32Mi}
            limits: {memory: 128Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /cfg, subPath: config}
            - {name: account, mountPath: /run/copyparty}
      containers:
        - name: copyparty
          image: ghcr.io/9001/copyparty-ac:1.20.21
          args:
            - -c
            - /run/copyparty/account.conf
            - --name=copyparty
            - --http-only
            - --chpw
            # Without it, a WebDAV PUT to an existing file is stored under another name.
            - --daw
            - -e2dsa
            - --hist=/cfg/index
            # The disk may also hold the board's system.
            - --df=1
            # copyparty sizes these by the board's memory, not by the limit below.
            - --th-mt=1
            - --th-ram-max=0.4
            # Behind a node port or a load balancer all visitors share one address, so a ban shuts out everybody.
            - --ban-pw=9,5,5
            - --ban-pwc=no
            - --ban-403=no
            - --ban-404=no
            - --ban-422=no
            - --ban-url=no
          env:
            - {name: PYTHONUNBUFFERED, value: "1"}
          ports:
            - {name: http, containerPort: 3923}
          # The kubelet can share a banned address, so only the first probe asks for a page.
          startupProbe:
            httpGet: {path: "/?reset", port: http}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 150
          readinessProbe:
            tcpSocket: {port: http}
            periodSeconds: 5
            timeoutSeconds: 5
          livenessProbe:
            tcpSocket: {port: http}
            periodSeconds: 30
            timeoutSeconds: 10
            failureThreshold: 6
          resources:
            requests: {cpu: 50m, memory: 128Mi}
            limits: {memory: 640Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /w, subPath: files}
            - {name: data, mountPath: /cfg, subPath: config}
            - {name: account, mountPath: /run/copyparty, readOnly: true}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: data
          persistentVolumeClaim: {claimName: data}
        - name: account
          emptyDir: {medium: Memory, sizeLimit: 1Mi}
        - name: tmp
          emptyDir: {}
---
apiVersion: v1
kind: Service
metadata:
  name: copyparty
spec:
  type: NodePort
  selector: {app: copyparty}
  ports:
    - {name: http, port: 80, targetPort: http, nodePort: 30083}
