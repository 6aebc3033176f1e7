apiVersion: v1
kind: ServiceAccount
metadata:
  name: relevo
  namespace: kube-system
  labels: {app.kubernetes.io/name: relevo}
---
apiVersion: v1
kind: Secret
metadata:
  name: relevo
  namespace: kube-system
  annotations: {kubernetes.io/service-account.name: relevo}
  labels: {app.kubernetes.io/name: relevo}
type: kubernetes.io/service-account-token
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: relevo-reader
  labels: {app.kubernetes.io/name: relevo}
rules:
- apiGroups: [""]
  resources: [services, nodes]
  verbs: [get, list, watch]
- apiGroups: [discovery.k8s.io]
  resources: [endpointslices]
  verbs: [get, list, watch]
- apiGroups: [networking.k8s.io]
  resources: [ingresses]
  verbs: [get, list, watch]
- apiGroups: [gateway.networking.k8s.io]
  resources: [httproutes, grpcroutes, tlsroutes, gateways, listenersets]
  verbs: [get, list, watch]
- apiGroups: [traefik.io, traefik.containo.us]
  resources: [ingressroutes, ingressroutetcps]
  verbs: [get, list, watch]
- apiGroups: [apiregistration.k8s.io]
  resources: [apiservices]
  verbs: [get, list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: relevo-reader
  labels: {app.kubernetes.io/name: relevo}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: relevo-reader
subjects:
- kind: ServiceAccount
  name: relevo
  namespace: kube-system
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: relevo-conditions
  labels: {app.kubernetes.io/name: relevo}
rules:
- apiGroups: [""]
  resources: [nodes/status]
  resourceNames: [pi1, pi2, pi3]
  verbs: [patch]
- apiGroups: [""]
  resources: [events]
  verbs: [create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: relevo-conditions
  labels: {app.kubernetes.io/name: relevo}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: relevo-conditions
subjects:
- kind: ServiceAccount
  name: relevo
  namespace: kube-system
