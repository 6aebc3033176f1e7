apiVersion: apps/v1
kind: Deployment
metadata:
  name: dokuwiki
spec:
  strategy: {type: Recreate}
  selector:
    matchLabels: {app: dokuwiki}
  template:
    metadata:
      labels: {app: dokuwiki}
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
          image: docker.io/dokuwiki/dokuwiki:2026-07-14c
          command:
            - php
            - -n
            - -r
            - |
              // Each file is whole or absent, and one that exists belongs to the wiki's administrator.
              function create($name, $text) {
                  $file = "/storage/conf/$name";
                  if (is_file($file) && filesize($file) > 0) return;
                  $new = fopen('/storage/conf.new', 'w');
                  $done = $new && fwrite($new, $text) === strlen($text) && fsync($new) && fclose($new);
                  if (!$done || !rename('/storage/conf.new', $file)) exit(1);
              }
              if (!is_dir('/storage/conf') && !mkdir('/storage/conf')) exit(1);

              // The web server can reach this folder, and this line keeps it from showing a file.
              $guard = "# <?php exit()?>\n";
              // DokuWiki tidies a name in this way before it looks for the account.
              $user = trim(preg_replace('/_+/', '_', getenv('ADMIN_USER')), '._-');
              $hash = password_hash(getenv('ADMIN_PASSWORD'), PASSWORD_BCRYPT);
              create('users.auth.php', $guard . "$user:$hash:$user::admin,user\n");

              // 0 is no access, 1 is reading, and 8 is writing and uploading.
              $anybody = getenv('PUBLIC_READING') === 'true' ? 1 : 0;
              create('acl.auth.php', $guard . "*\t@ALL\t$anybody\n*\t@user\t8\n");

              // The installer refuses to run once these files exist.
              $settings = [
                  'lang' => getenv('WIKI_LANGUAGE'),
                  'license' => '',
                  'useacl' => 1,
                  'superuser' => '@admin',
                  'disableactions' => 'register,resendpwd',
                  // The image cannot send mail, so a made-up password would reach nobody.
                  'autopasswd' => 0,
                  'updatecheck' => 0,
              ];
              $local = "<?php\n";
              foreach ($settings as $key => $value) {
                  $local .= "\$conf['$key'] = " . var_export($value, true) . ";\n";
              }
              create('local.php', $local);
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
            - {name: data, mountPath: /storage, subPath: storage}
      containers:
        - name: dokuwiki
          image: docker.io/dokuwiki/dokuwiki:2026-07-14c
          ports:
            - {name: http, containerPort: 8080}
          # Each call of health.php leaves a session file, so the probes that repeat for ever only connect.
          startupProbe:
            httpGet: {path: /health.php, port: http}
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
            requests: {cpu: 50m, memory: 96Mi}
            limits: {memory: 512Mi}
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /storage, subPath: storage}
      volumes:
        - name: data
          persistentVolumeClaim: {claimName: data}
---
apiVersion: v1
kind: Service
metadata:
  name: dokuwiki
spec:
  type: NodePort
  selector: {app: dokuwiki}
  ports:
    - {name: http, port: 80, targetPort: http, nodePort: 30086}
