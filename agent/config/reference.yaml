# relevo.yaml: all keys. Unless a comment says otherwise, the value shown is the default,
# and the line can be left out. Check a file with:
#   relevo config check /etc/relevo/relevo.yaml
# A duration has a unit: 500ms, 6s, 30m, 12h, 7d.

# Name of the cluster: a-z, 0-9 and -. Required, and the same on every host.
cluster: home

# Name of this host in the cluster. "" = the first part of the host name.
node: ""

# Folder for the agent's state.
data_dir: /var/lib/relevo

# Network interface to use. "" = a connected one in a LAN, the one with the default route
# first. Name a tunnel here if the agents meet in a VPN.
interface: ""

# Address at which the other hosts reach this one. "" = the first address of the interface
# that has a network (no /32).
advertise: ""

# How long the master may go on without renewing its lease: 3s to 60s. With a shorter time a
# dead master is replaced sooner; with a longer one a slow network or SD card does no harm.
# The other timings of a failover follow from this, but the waits for a switch, a boot or a
# restart never fall below those of 6s. Making it longer on the master's host can restart the
# control plane. With less than 6s, a link that renegotiates can cause a failover.
lease_ttl: 6s

# A standby whose replica is older than this is not promoted automatically.
max_lag: 10s

# Number of automatic failovers allowed within an hour. After that a person must look.
# 0 = no automatic failovers. unlimited = from the third on, each waits a little longer.
max_failovers: unlimited

# Two hosts cannot fail over automatically. true: that is not reported as a problem while the
# standby is ready. It is enough on one host, and has no effect with three voters.
accept_manual_failover: false

# Whether this host may vote. With three voters the cluster survives the loss of one, with
# five the loss of two.
voter: true

gossip:
  # Gossip tells the hosts which others are there. It needs tcp and udp on this port.
  # MetalLB and Docker swarm use 7946, too, so `relevo init` writes 7945 for a new cluster.
  port: 7946
  # Key that encrypts gossip.
  key_file: /etc/relevo/gossip.key

peer:
  # All other traffic between agents: votes, lease, replication. tcp with TLS; both sides show
  # a certificate.
  port: 7947
  # Folder with the cluster's CA, and this host's certificate and key.
  pki_dir: /etc/relevo/pki

# Hosts to contact first, as host or host:port. Empty = find them by mDNS only.
join: []

mdns:
  # Program for mDNS: avahi, zeroconf (built into the agent), off, or auto (Avahi if its
  # daemon runs, else zeroconf).
  backend: auto

http:
  # Address for read-only HTTP: /metrics, /healthz, /readyz. "" = off.
  listen: 127.0.0.1:7948

fence:
  # A program that switches off a lost master, for instance through a smart plug, a PoE switch
  # or the watchdog of a power supply. The arbiter runs it when the master has not renewed its
  # lease for two thirds of lease_ttl and a standby is ready. Exit code 0 means "it is off";
  # the standby then takes over without waiting for the rest of the lease. No shell is used.
  # Empty = none. See docs/operate.md.
  command: []
  # After this time the program is killed, and the standby waits for the end of the lease.
  timeout: 10s

# Thresholds for the health conditions of this host, as shown by `relevo health`. A condition
# ends only at a clearly better value, so that it does not flap. What each one means for the
# master lease is fixed, see docs/monitoring.md.
health:
  # A file system counts as full when less is free than the larger of this and disk_free_mb (but
  # never while half of it is free). ext4 reserves 5 % for root for the same reason. kubelet
  # evicts pods at 10 % (nodefs.available), which should happen first.
  disk_free_percent: 5
  # Least free space, in MiB.
  disk_free_mb: 256
  # Free inodes. kubelet also evicts at 5 % (nodefs.inodesFree).
  inodes_free_percent: 5
  # Mean time of one write over 10 s, when it stays that high for a minute. etcd wants 10ms
  # at the 99th percentile. Good SD cards need up to 100ms under load, dying ones seconds.
  slow_write: 500ms
  # Errors of a drive within 10 minutes. A single one may be a bad contact.
  drive_errors: 3
  # Used part of the life that the maker of an eMMC promises. It is reported in steps of 10.
  worn_percent: 90
  # Temperature of the processor. A Raspberry Pi slows down from 80 °C.
  hot_celsius: 80
  # Memory that is available without swapping. kubelet evicts at 100 MiB, which is a tenth
  # of a Pi 3.
  memory_free_percent: 5
  # Part of the last minute in which all programs waited for memory. Needs psi=1 on the
  # kernel's command line. systemd-oomd kills programs at 60.
  memory_stall_percent: 10
  # Time without a time server. The clock of a Pi drifts by seconds a day.
  unsynced_for: 15m
  # Jump of the clock. timesyncd corrects up to 0.4s gradually, without a jump.
  clock_jump: 5s
  # How often a network link went up or down within 10 minutes. 6 means unplugged and plugged
  # in three times; a restarting switch causes two to four.
  carrier_changes: 6
  # Damaged packets within 10 minutes, and at least 100 of them. A good cable has none.
  link_error_percent: 1
  # Wi-Fi signal. Below about -70 dBm it becomes slow, and at -80 most connections break.
  weak_signal_dbm: -75
  # How often to write 4 KiB into data_dir, to measure the disk while nothing else writes:
  # 10m to 24h. 0s = never, because such writes wear out an SD card. A change needs a restart
  # of the agent.
  probe: 0s

# What the agent announces from the Kubernetes cluster, and reports to it. See
# docs/services.md.
kubernetes:
  # Services to announce on the LAN, with every port that can be reached from outside the
  # cluster: off, all, or annotated (only those with an annotation such as
  # relevo.dev/publish: "true"). The master's agent announces them.
  services: annotated
  # Only Services in these namespaces. Empty = in all.
  namespaces: []
  # Only Services with these labels: a label selector, such as announce=lan. "" = all.
  selector: ""
  # true: Services of the type LoadBalancer get the virtual IP, or the addresses of the Nodes.
  # Not beside another load balancer, nor with kube-proxy in IPVS mode. See docs/addresses.md.
  load_balancer: false
  # true: write the health of this host to its Node, as conditions (RelevoDiskFull, ...) and
  # as events.
  conditions: false
  # Name of this host in `kubectl get nodes`. "" = the same as node above. If this host is
  # lost while it is the master, the next master marks that Node.
  node: ""
  # The API server for Services and conditions. Hosts other than the master need it for conditions.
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
  # Folder with files that describe the services of this host: *.yaml, and *.service as for
  # avahi-daemon. See docs/services.md. Changes take effect at once. "" = none.
  dir: /etc/relevo/services.d

# Cloudy's ring of services in the Guifi.net community network, see docs/cloudy.md. It is not
# encrypted: everybody in the network can read what is published there.
cloudy:
  # true: this host takes part. One or two hosts of a cluster are enough; they also publish
  # the services of the others.
  bridge: false
  # Members through which to enter the ring, as host or host:port.
  join: []
  # Port of this host in the ring, tcp and udp.
  port: 5000
  # Interface that faces the community. "" = the one that the cluster uses.
  interface: ""
  # Address at which the community reaches this host. "" = that of the interface.
  advertise: ""
  # Micro-cloud to which our services belong. "" = the name of the cluster.
  micro_cloud: ""
  # Services to publish: marked (files with `cloudy: true`, and those published with
  # avahi-ps), all (except the agents' own), none.
  publish: marked

# Other clusters that this one knows by `relevo domain invite`. See docs/domains.md.
domains:
  # Which services of this host they see, and on the master which of Kubernetes: marked (files
  # with `domains: true`, Services with relevo.dev/domains: "true"), all (except the agents'
  # own, and those marked false), none.
  publish: marked
  # Namespace of Kubernetes in which the master keeps a Service for each of their services.
  # "" = none.
  import: ""

# Backups that this host writes, whatever its role is. See docs/backup.md.
backup:
  # Folder for them, on a disk of its own, such as /media/usb. "" = none.
  folder: ""
  # How often: 1h to 90d, or off for only on request.
  every: 24h
  # At which local time; with a shorter period, the first of the day.
  at: "02:00"
  # How often the control plane is started on a new one, in a sandbox on a standby; or off.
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
  # `age-keygen -pq`. SSH and plugin keys are not supported. [] = no encryption.
  recipients: []
  # Also write the data of each installed application, in a file beside the backup.
  applications: false

# Updates of all hosts, which this host begins by itself. See docs/update.md.
updates:
  # Days and local times, such as "Sun 03:00-05:00". No host begins after its end. "" = never.
  window: ""
  # Local time at which a master of k3s restarts k3s in turns, if certificates end within 45 days. "off" = it only warns.
  renew_at: "04:00"

# Answers for SERVICE.DOMAIN.internal, for this domain and those that it knows.
dns:
  # Address for udp and tcp, such as 0.0.0.0:53. "" = off.
  listen: ""
  # Networks that may ask beside those of this host, such as [192.168.2.0/24].
  allow: []

# Socket on which the agent answers the command line.
socket: /run/relevo/relevo.sock

access:
  # What local users may do who are neither root nor in the group relevo: none, or status
  # (only `relevo status`). Root is an admin, and members of the group are operators.
  others: none

log:
  # Level of the messages in the journal: debug, info, warn or error.
  level: info

# Only for hosts that can run the control plane. Leave the whole section out on the others.
candidate:
  # If two standbys are equally fresh, the one with the higher number is promoted: -100 to
  # 100.
  priority: 0
  # true: this host keeps a replica, but only a person can promote it.
  never: false
  # true: while this host is the master, the pods of a lost host leave the endpoints within
  # seconds, and those without data are replaced. New clusters get true. See docs/pods.md.
  pod_failover: false

  control_plane:
    # units: the control plane consists of systemd services, listed below. k3s: it is a k3s
    # server with SQLite. Then all keys below have defaults (docs/k3s.md), and `kind: k3s`
    # with the section vip is enough. kubeadm: `kubeadm init` made it (docs/kubeadm.md). Then
    # only datastore.path, identity and the keys of api can be given.
    kind: units
    # Only for kind k3s: its --data-dir. "" = /var/lib/rancher/k3s.
    data_dir: ""
    # Services in the order of their start; they are stopped in reverse. Required. Default
    # with k3s: [k3s.service].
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
      # How the agent reaches the etcd on this host. Default: http://127.0.0.1:2379.
      url: ""
      # CA of etcd, for https.
      ca_file: ""
      # Client certificate, if etcd wants one.
      client_cert_file: ""
      # Key of the client certificate.
      client_key_file: ""
    # Files and folders that must be the same on all candidates, so that a new master is the
    # same cluster: CA, keys, tokens. relevo copies them. Do not list keys that belong to this
    # host alone. Default: none. With k3s and kubeadm the list is added to their own files.
    identity:
      - /etc/kubernetes/pki
      - /etc/kubernetes/tokens.csv
    # How the agent reaches the API server on this host. It checks whether the server works,
    # and writes a test object.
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
      # Time from starting the units to a working API. After that another host may try, if
      # there is one. kine gets at least a minute for each 100 MB, since it rebuilds its database.
      # Default with k3s and kubeadm: 2m to 15m, first by the clock of this host's processor,
      # later by the time that its last rehearsal needed.
      start_timeout: 60s
      # How long a master may stay master while its API does not work. Default with k3s and kubeadm:
      # 2m, since k3s stands still while memory is short, and the kubelet is slow to restart an API server.
      grace: 30s

  # The replica of the master's datastore that this host keeps while it is a standby.
  replica:
    # true = no acknowledged write is lost when one host fails or is cut off: as the master
    # this host answers only when the standbys have the write, and as a standby it confirms
    # writes. `relevo init` and `join` write true. Each answer waits for the slowest standby
    # that has it set, so false suits one on Wi-Fi.
    synchronous: false
    # How long new data may wait in memory before it is written to the card in one go. A
    # longer time spares the card. Data that waits is lost only if the master is lost for
    # good and, within the same time, this host loses power as well. A promotion uses
    # everything that has arrived, even if the agent was killed in between.
    sync_interval: 30s
    # How often the replica is compared with the master's datastore, row by row, with checksums.
    # A replica that differs is set aside and made again. off = only with
    # `relevo replica verify`.
    verify_interval: 24h

  # A standby regularly tries a promotion without disturbing anything: it restores its replica
  # into a temporary folder, checks it, and starts the control plane with it in an isolated
  # network. `relevo status` shows when that was, and how long it took.
  rehearsal:
    # It also does so with its first replica, and when settings or versions have changed. off =
    # only with `relevo rehearse`.
    every: 168h
    # Begin of the hour in which it happens, in local time. Each host has its own minute.
    at: "03:00"
    # Memory for the control plane during the rehearsal. If less is available, only the
    # database is tried.
    memory: 600MiB

  # Whether the API server of a standby runs already, read-only on the replica and closed to the
  # network, so that a takeover need not wait for its start. Only with kind units. auto = on a
  # host with four processors and 1 GiB of memory to spare.
  hot_standby: auto

  # The address that follows the master. Leave the section out if there is none.
  vip:
    # A free IPv4 address with the prefix length of its network. Required.
    address: 10.77.0.100/24
    # "" = the connected one whose network contains the address.
    interface: ""
    # Port of the API at this address. Required.
    port: 6443
