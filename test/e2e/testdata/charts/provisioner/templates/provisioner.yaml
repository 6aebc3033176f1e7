apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: local-path, annotations: {defaultVolumeType: local}}
provisioner: rancher.io/local-path
volumeBindingMode: WaitForFirstConsumer
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: provisioner}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: provisioner}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: cluster-admin}
subjects: [{kind: ServiceAccount, name: provisioner, namespace: {{ .Release.Namespace }}}]
---
apiVersion: v1
kind: ConfigMap
metadata: {name: local-path-config}
data:
  config.json: '{"nodePathMap": [{"node": "DEFAULT_PATH_FOR_NON_LISTED_NODES", "paths": ["/var/lib/rancher/k3s/storage"]}]}'
  setup: mkdir -p -m 777 "$VOL_DIR" && chmod 700 "$VOL_DIR/.."
  teardown: rm -rf "$VOL_DIR"
  helperPod.yaml: '{"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "helper"}, "spec": {"containers": [{"name": "helper-pod", "image": "{{ .Values.helper }}"}]}}'
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: provisioner}
spec:
  selector: {matchLabels: {app: provisioner}}
  template:
    metadata: {labels: {app: provisioner}}
    spec:
      serviceAccountName: provisioner
      containers:
        - name: provisioner
          image: {{ .Values.image }}
          command: [local-path-provisioner, start, --namespace={{ .Release.Namespace }}, --service-account-name=provisioner]
