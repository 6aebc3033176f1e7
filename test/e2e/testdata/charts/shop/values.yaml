image: "" # with PostgreSQL and busybox
database:
  replicas: 1 # independent of each other
  startSeconds: 0 # a delay, as for a recovery
  nodePort: 30100 # of the first; the others follow
web:
  nodePort: 30099
