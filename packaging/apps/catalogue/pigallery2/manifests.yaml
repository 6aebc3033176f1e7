apiVersion: apps/v1
kind: Deployment
metadata:
  name: pigallery2
spec:
  strategy: {type: Recreate}
  selector:
    matchLabels: {app: pigallery2}
  template:
    metadata:
      labels: {app: pigallery2}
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
          image: docker.io/bpatrik/pigallery2:3.5.2
          command:
            - node
            - -e
            - |
              const fs = require('fs');
              const file = '/app/data/config/config.json';

              // PiGallery2 answers a broken file with its defaults, which include admin/admin.
              if (fs.existsSync(file)) {
                const text = fs.readFileSync(file, 'utf8');
                try {
                  JSON.parse(text);
                  process.exit(0);
                } catch {
                  console.log('config.json is damaged: keeping it as config.json.damaged and starting anew');
                  fs.renameSync(file, file + '.damaged');
                }
              }

              const hash = require('/app/node_modules/bcrypt').hashSync(process.env.ADMIN_PASSWORD, 10);
              const config = {
                Server: {sessionSecret: [require('crypto').randomBytes(64).toString('hex')]},
                Users: {
                  authenticationRequired: true,
                  // An account that is in the database already keeps its password.
                  enforcedUsers: [{name: process.env.ADMIN_USER, role: 'Admin', encryptedPassword: hash, encrypted: true}],
                },
                Upload: {enabled: true, minimumRole: 'User'},
              };
              fs.writeFileSync(file + '.new', JSON.stringify(config, null, 2), {mode: 0o600, flush: true});
              fs.renameSync(file + '.new', file);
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
            - {name: data, mountPath: /app/data/config, subPath: config}
      containers:
        - name: pigallery2
          image: docker.io/bpatrik/pigallery2:3.5.2
          # The default port, 80, may need root.
          args: [--Server-port=8080]
          env:
            - {name: NODE_OPTIONS, value: --require=/app/preload/uploads.js}
          ports:
            - {name: http, containerPort: 8080}
          startupProbe:
            httpGet: {path: /heartbeat, port: http}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 300
          readinessProbe:
            tcpSocket: {port: http}
            periodSeconds: 5
            timeoutSeconds: 5
          livenessProbe:
            httpGet: {path: /heartbeat, port: http}
            periodSeconds: 30
            timeoutSeconds: 10
            failureThreshold: 6
          resources:
            requests: {cpu: 100m, memory: 512Mi}
            limits: {memory: 1536Mi}
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /app/data/images, subPath: images}
            - {name: data, mountPath: /app/data/config, subPath: config}
            - {name: data, mountPath: /app/data/db, subPath: db}
            # Making the thumbnails again is slow on a small board.
            - {name: data, mountPath: /app/data/tmp, subPath: thumbnails}
            - {name: preload, mountPath: /app/preload, readOnly: true}
      volumes:
        - name: data
          persistentVolumeClaim: {claimName: data}
        - name: preload
          configMap: {name: preload}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: preload
data:
  uploads.js: |
    // PiGallery2 holds each upload in memory twice, and has no setting for that. This spools it to the disk instead.
    // Check with each new version that file.buffer is only passed to fs.promises.writeFile, which also takes a stream.
    const fs = require('fs/promises');
    const {randomUUID} = require('crypto');
    const {finished} = require('stream');

    async function spool(request, upload) {
      const path = '/app/data/tmp/upload-' + randomUUID();
      const file = await fs.open(path, 'wx+', 0o600);
      // Without a name it outlives no crash, and is in no copy of the data.
      await fs.unlink(path);
      let buffer;
      finished(request.res, () => {
        upload.destroy();
        // A file that PiGallery2 is storing has to become whole, even if the browser has left.
        if (!buffer) file.close().catch(console.error);
      });
      await file.writeFile(upload);
      buffer = file.createReadStream({start: 0});
      request.res.once('finish', () => buffer.destroy());
      return {buffer};
    }

    let multer = {};
    try {
      multer = require('/app/node_modules/multer');
    } catch (err) {
      console.error('uploads stay in memory:', err.message);
    }
    multer.memoryStorage = () => ({
      _handleFile: (request, file, done) => spool(request, file.stream).then((info) => done(null, info), done),
      _removeFile(request, file, done) {
        file.buffer?.destroy();
        done(null);
      },
    });
---
apiVersion: v1
kind: Service
metadata:
  name: pigallery2
spec:
  type: NodePort
  selector: {app: pigallery2}
  ports:
    - {name: http, port: 80, targetPort: http, nodePort: 30084}
