# relevo.yaml: all keys. Unless a comment says otherwise, the value shown is the default,
# and the line can be left out. Check a file with:
#   relevo config check /etc/relevo/relevo.yaml
# A duration has a unit: 500ms, 6s, 30m, 12h, 7d.

# Name of the cluster: a-z, 0-9 and -. Required, and the same on every host.
cluster: home

# Name of this host in the cluster. "" = the short host name.
node: ""

# Directory for the agent's state.
data_dir: /var/lib/relevo

# Network interface. "" = a connected one in a LAN, preferably with the default route. If the
# agents meet in a VPN, name its tunnel.
interface: ""

# Address at which the other hosts reach this one. "" = the interface's first address that is
# not a /32.
advertise: ""

# How long the master may serve without renewing its lease: 3s to 60s. A shorter lease replaces
# a dead master sooner; a longer one tolerates a slow network or SD card. Read
# docs/how-it-works.md before you change it.
lease_ttl: 6s

# A standby whose replica is older than this is not promoted automatically.
max_lag: 10s

# Automatic failovers allowed per hour; further ones need a person. 0 = only manual ones.
# unlimited = from the third on, each waits a little longer.
max_failovers: unlimited

# true, on all voters: promote a standby within max_lag even if it may lack acknowledged writes.
# false: wait for the master, or for `relevo failover --force`.
accept_lost_writes: false

# `gateway`, or the IPv4 address of a device on the LAN that is always on, on both of two
# hosts: they fail over by themselves. Read docs/two-hosts.md first. No effect with three voters.
tiebreaker: ""

# Without a tiebreaker, two hosts cannot fail over automatically. true, on either: do not report
# that while the standby is ready. No effect with three voters.
accept_manual_failover: false

# Whether this host may vote. Three voters tolerate one loss, five tolerate two.
voter: true

gossip:
  # TCP and UDP port for membership gossip. MetalLB and Docker swarm use 7946 too, so `relevo
  # init` writes 7945.
  port: 7946
  # Key that encrypts gossip.
  key_file: /etc/relevo/gossip.key

peer:
  # TCP port for votes, lease, replication and all other traffic between agents, with mutual
  # TLS.
  port: 7947
  # Directory with the cluster's CA, and this host's certificate and key.
  pki_dir: /etc/relevo/pki

# Hosts to contact first, as host or host:port. Empty = find them by mDNS only.
join: []

mdns:
  # avahi, zeroconf (built in), off, or auto (avahi if its daemon runs, else zeroconf).
  backend: auto

http:
  # Address for read-only HTTP: /metrics, /healthz, /readyz. "" = off.
  listen: 127.0.0.1:7948

fence:
  # Program that powers off a lost master, for instance through a smart plug or a PoE switch.
  # The arbiter runs it, without a shell, after two thirds of lease_ttl without a renewal, if a
  # standby is ready. Exit code 0 means that the master is off, and the standby takes over at
  # once. See docs/operate.md.
  command: []
  # After this time the program is killed, and the standby waits for the lease to expire.
  timeout: 10s

# Thresholds for the conditions of `relevo health`; see docs/monitoring.md. To avoid flapping, a
# condition ends only at a clearly better value.
health:
  # A file system is full with less free than this or disk_free_mb, unless half is free. ext4
  # also reserves 5 %, and the kubelet should evict pods first, at 10 %.
  disk_free_percent: 5
  # Least free space, in MiB.
  disk_free_mb: 256
  # Free inodes. The kubelet also evicts at 5 %.
  inodes_free_percent: 5
  # Mean write latency over 10 s, sustained for a minute. etcd wants 10ms at the 99th
  # percentile. Good SD cards need up to 100ms under load, dying ones seconds.
  slow_write: 500ms
  # Drive errors within 10 minutes. A single one may be a bad contact.
  drive_errors: 3
  # Used share of an eMMC's rated life, reported in steps of 10.
  worn_percent: 90
  # CPU temperature. A Raspberry Pi throttles from 80 °C.
  hot_celsius: 80
  # Memory available without swapping. The kubelet evicts at 100 MiB, a tenth of a Pi 3.
  memory_free_percent: 5
  # Share of the last minute in which all tasks waited for memory. Needs the kernel parameter
  # psi=1. systemd-oomd kills at 60.
  memory_stall_percent: 10
  # Time without a time server. A Pi's clock drifts by seconds a day.
  unsynced_for: 15m
  # Step of the clock. timesyncd corrects up to 0.4s without a step.
  clock_jump: 5s
  # Link changes, up or down, within 10 minutes. A restarting switch causes two to four.
  carrier_changes: 6
  # Damaged packets within 10 minutes, and at least 100 of them. A good cable has none.
  link_error_percent: 1
  # Wi-Fi signal. It is slow below about -70, and mostly breaks at -80.
  weak_signal_dbm: -75
  # Interval of a 4 KiB test write into data_dir, which measures an idle disk: 10m to 24h. 0s =
  # never, to spare the SD card. A change needs an agent restart.
  probe: 0s

# What the agent announces from Kubernetes, and reports to it. See docs/services.md.
kubernetes:
  # Services that the master announces on the LAN, with their external ports: off, all, or
  # annotated (only those with an annotation such as relevo.dev/publish: "true"). The .local
  # hosts of Ingresses are announced unless this is off.
  services: annotated
  # Only Services and Ingresses in these namespaces. Empty = all.
  namespaces: []
  # Only those that match this label selector, such as announce=lan. "" = all.
  selector: ""
  # true: LoadBalancer Services get the virtual IP, or the Nodes' addresses. Not beside another
  # load balancer, nor with kube-proxy in IPVS mode. See docs/addresses.md.
  load_balancer: false
  # true: publish this host's health on its Node, as conditions and events.
  conditions: false
  # Name of this host's Node, which the next master marks if this one is lost. "" = the same as
  # node.
  node: ""
  # The API server for Services and conditions. Hosts other than the master need it for
  # conditions.
  api:
    # Its URL at the virtual IP. "" = candidate.control_plane.api, while this host is the master.
    url: ""
    # CA of the API server.
    ca_file: ""
    # File with the token that `relevo kubernetes token` prints.
    token_file: ""
    # Client certificate, instead of a token.
    client_cert_file: ""
    # Key of the client certificate.
    client_key_file: ""

services:
  # Directory with this host's service files: *.yaml, and Avahi's *.service. Changes apply at
  # once. "" = none. See docs/services.md.
  dir: /etc/relevo/services.d

# Cloudy's ring of services in the Guifi.net community network; see docs/cloudy.md. It is
# unencrypted: everybody in the network can read it.
cloudy:
  # true: this host takes part, and publishes for the others too. One or two hosts are enough.
  bridge: false
  # Ring members to contact first, as host or host:port.
  join: []
  # TCP and UDP port in the ring.
  port: 5000
  # Interface that faces the community. "" = that of the cluster.
  interface: ""
  # Address at which the community reaches this host. "" = that of the interface.
  advertise: ""
  # Micro-cloud of our services. "" = the name of the cluster.
  micro_cloud: ""
  # Services to publish: marked (files with `cloudy: true`, and those published with
  # avahi-ps), all (except the agents' own), none.
  publish: marked

# Clusters peered by `relevo domain invite`. See docs/domains.md.
domains:
  # Services that they see, of this host and, on the master, of Kubernetes: marked (files with
  # `domains: true`, Services with relevo.dev/domains: "true"), all (except the agents' own, and
  # those marked false), none.
  publish: marked
  # Namespace in which the master keeps a Service for each of their services. "" = none.
  import: ""

# Backups that this host writes, if it is a server. See docs/backup.md.
backup:
  # Their directory, on a separate disk, such as /media/usb. "" = none.
  folder: ""
  # Interval: 1h to 90d. off = only on request.
  every: 24h
  # Local time of the day's first backup.
  at: "02:00"
  # How often a standby tests a new backup in a sandbox; or off.
  check_every: 168h
  # How many backups are retained, beside all of the last 48 hours.
  keep:
    # Daily backups.
    days: 7
    # Weekly backups.
    weeks: 4
    # Monthly backups.
    months: 6
  # Public keys to which backups are encrypted: all from `age-keygen`, or all from
  # `age-keygen -pq`. SSH and plugin keys are not supported. [] = only on a disk that others
  # can read, to the key of `relevo backup key`.
  recipients: []
  # Also write the data of each application and protected service, in a file beside the backup.
  applications: true

# This host's schedule for updating all hosts. See docs/update.md.
updates:
  # Days and local times, such as "Sun 03:00-05:00". No host begins after its end. "" = never.
  window: ""
  # Local time at which the master restarts k3s, host by host, if certificates expire within 45
  # days. "off" = only warn.
  renew_at: "04:00"

# Resolves SERVICE.DOMAIN.internal, for this domain and its peers.
dns:
  # UDP and TCP address, such as 0.0.0.0:53. "" = off.
  listen: ""
  # Networks that may query, beside this host's, such as [192.168.2.0/24].
  allow: []

# The agent's socket for the command line.
socket: /run/relevo/relevo.sock

access:
  # Rights of local users other than root (an admin) and the group relevo (operators): none, or
  # status (only `relevo status`).
  others: none

log:
  # debug, info, warn or error.
  level: info

# Only for hosts that can run the control plane. Omit the section on the others. A host that
# has been a candidate needs `candidate: false` to stop being one.
candidate:
  # Of two equally fresh standbys, the higher one is promoted: -100 to 100.
  priority: 0
  # true: this host keeps a replica, but only a person can promote it.
  never: false
  # true: while this host is the master, the pods of a lost host leave the endpoints within
  # seconds, and those without data are replaced. New clusters get true. See docs/pods.md.
  pod_failover: false

  control_plane:
    # units: the systemd services below. k3s: a k3s server with SQLite; then all keys of this
    # section have defaults (docs/k3s.md). kubeadm: made by `kubeadm init`; then only
    # datastore.path, identity and api can be set (docs/kubeadm.md).
    kind: units
    # Only for kind k3s: its --data-dir. "" = /var/lib/rancher/k3s.
    data_dir: ""
    # Services in start order; they stop in reverse. Required. Default with k3s: [k3s.service].
    units:
      - kine.service
      - kube-apiserver.service
    # Services that run only while this host is a standby. Default with k3s:
    # [k3s-agent.service], if the host has it.
    standby_units: []
    # Where the control plane keeps its objects.
    datastore:
      # kine, or etcd with a single member.
      kind: kine
      # kine's SQLite file (required), or etcd's data directory (default /var/lib/etcd).
      path: /var/lib/kine/state.db
      # URL of the local etcd. Default: http://127.0.0.1:2379.
      url: ""
      # CA of etcd, for https.
      ca_file: ""
      # Client certificate, if etcd wants one.
      client_cert_file: ""
      # Key of the client certificate.
      client_key_file: ""
    # Files and directories that relevo copies to all candidates, so that a new master is the
    # same cluster: CA, keys, tokens. Do not list this host's own keys. Default: none. With k3s
    # and kubeadm it adds to their files.
    identity:
      - /etc/kubernetes/pki
      - /etc/kubernetes/tokens.csv
    # The local API server, which the agent probes and writes a test object to.
    api:
      # Required. http:// is allowed on loopback only.
      url: https://127.0.0.1:6443
      # CA of the API server. Required with https.
      ca_file: /etc/kubernetes/pki/ca.crt
      # File with a bearer token. With https, this or a client certificate is required.
      token_file: /etc/kubernetes/relevo.token
      # Client certificate, instead of a token.
      client_cert_file: ""
      # Key of the client certificate.
      client_key_file: ""
      # Time for the API to start, after which another host may try. kine gets at least a minute
      # per 100 MB, since it rebuilds its database. Default with k3s and kubeadm: 2m to 15m,
      # from the CPU frequency or, later, the last rehearsal.
      start_timeout: 60s
      # How long a master keeps its role while its API fails. Default with k3s and kubeadm: 2m,
      # since k3s stalls while memory is short, and the kubelet is slow to restart an API
      # server.
      grace: 30s

  # A standby's replica of the master's datastore.
  replica:
    # The master answers only when the standbys have the write, and it is on disk. An only standby
    # sets the pace of each answer. false suits one on Wi-Fi, and accepts that its takeover, or its loss
    # as the master, loses the last writes.
    synchronous: true
    # How long new data waits in memory before it is written; longer spares the card. The data
    # survives a kill of the agent. It is lost only if the master dies for good, and this host
    # loses power within that time. With `synchronous`, only Leases and Events wait, for 5m or more.
    sync_interval: 30s
    # Interval of `relevo replica verify`, which replaces a replica that differs from the
    # datastore. off = only on request.
    verify_interval: 24h

  # A standby regularly tests a takeover in a sandbox, as `relevo rehearse` does. `relevo
  # status` shows the time and duration of the last test.
  rehearsal:
    # Interval. The first replica, and a change of settings or versions, also cause a rehearsal.
    # off = only on request.
    every: 168h
    # It starts within an hour of this local time. Each host has its own minute.
    at: "03:00"
    # Memory for the control plane. If less is available, only the database is tested.
    memory: 600MiB

  # Whether a standby keeps its API server running, read-only and closed to the network, for a
  # faster takeover. Only with kind units. auto = with four cores and 1 GiB of spare memory, and
  # otherwise only while the master seems lost.
  hot_standby: auto

  # The address that follows the master. Omit the section if there is none. To give one up,
  # write `vip: false`.
  vip:
    # A free IPv4 address with the prefix length of its network. Required.
    address: 10.77.0.100/24
    # "" = the connected one whose network contains the address.
    interface: ""
    # Port of the API at this address. Required.
    port: 6443
