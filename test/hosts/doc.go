// Package hosts runs Debian hosts as containers, for tests that need systemd as PID 1, D-Bus,
// avahi, apt, a network between hosts, and power cuts.
//
// A host is a systemd-nspawn container. Its file system is an overlay: a base image that all hosts
// share (mmdebstrap, once), and a writable layer of its own. All hosts of a [Lab] are on one
// bridge, 10.77.0.0/24, in a network namespace without a way out.
//
//	lab := hosts.NewLab(t, hosts.Options{})
//	h, err := lab.AddHosts(ctx, "n1", "n2", "n3", "n4")
//	err = lab.Boot(ctx)
//	err = h[0].PowerCut(ctx)
//
// It needs root, mmdebstrap and systemd-container. [Base] installs the two packages, or returns
// a [SkipError] that says why it cannot.
//
// # Files
//
//   - ensure.go: tools and the base image; layer.go: packages on top of it; programs.go: kine, etcd, Kubernetes
//   - cache.go: what is made once on a machine; source.go: the code that its keys cover
//   - rivals.go: what relevo is compared with: etcd, keepalived, an S3 server
//   - reserve.go: the places for labs, which all processes of a machine share
//   - lab.go, anchor.sh: the lab, its mount namespace and cgroups, and what earlier labs left behind
//   - net.go: bridge, links, partitions, connections from a host
//   - host.go, exec.go: one host: power, freezing, commands, files, journals
//   - kube.go: kine and kube-apiserver as units, with certificates; loopback.go: the same API server without hosts
//   - k3s.go: k3s as its installer leaves it; k3sreal.go, nodeboot.sh: what the real k3s needs in a container
//   - machine.go, machinefetch.sh, machine.sh: a host that is an emulated PC
//   - board.go, boardexec.go: an emulated ARM board; boardimage.go, boardfetch.sh, boardcard.sh: its card
//   - audit.go: which host ran the control plane when, on one clock; observer.go, vipprobe.go: which host answered
//   - ingress.go: the images of a stock k3s; lanclient.go: what a device on the LAN sees of its services
//   - card.go: disks and their failures; slow.go: slow hosts; cgroups.go: shares and limits, in cgroup v1 and v2
//   - thrift.go: settings with which Kubernetes needs less of the processors
//
// # Isolation and cleanup
//
// A lab's mounts, its /run/netns and its view of cgroup2 are in the mount namespace of a small
// process, the anchor. The anchor reads a pipe from the test process. When that process ends for
// any reason, the anchor kills the lab's cgroup and exits, and the kernel removes the mounts and
// networks. If the anchor itself is killed, the next lab in its place removes what is left.
//
// # Limits
//
// The hosts share the machine's kernel. So the page cache survives a power cut: a write that was
// not synced is still there. Only a host with a [Profile] loses it. Clocks are
// shared, too, and the kernel of a frozen host still answers ping and ARP.
package hosts
