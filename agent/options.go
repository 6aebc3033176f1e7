package agent

import (
	"context"
	"log/slog"
	"net"
	"os"
	"time"

	"github.com/hashicorp/memberlist"

	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/events/hooks"
	"relevo.dev/relevo/agent/failover/diskwatch"
	"relevo.dev/relevo/agent/failover/mastership"
	"relevo.dev/relevo/agent/failover/pods"
	"relevo.dev/relevo/agent/failover/resident"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/lease/leasefile"
	"relevo.dev/relevo/agent/services"
	"relevo.dev/relevo/avahi"
	"relevo.dev/relevo/health"
)

// Options holds the agent's settings that do not come from relevo.yaml, and the fakes that the demo and the tests
// put in place of the real host.
type Options struct {
	Version    string
	Log        *slog.Logger
	ConfigPath string
	// Reload delivers requests (SIGHUP) to read the configuration again; nil = never. A reload also sets Level.
	Reload <-chan os.Signal
	Level  *slog.LevelVar
	// Runs is called when the agent has started with its configuration; nil = not called.
	Runs func()
	// Addons adds the components of the add-ons; nil = the core runs alone.
	Addons func(*Core)

	Host  func(h host.Config) (*host.Host, error) // nil = the real one
	Net   *Net                                    // nil = the real one
	Clock leasefile.Clock                         // nil = CLOCK_BOOTTIME
	Wall  func() time.Time                        // nil = this machine's time of day
	// Journal writes an entry of the audit with fields. If it is nil or fails, the entry is logged.
	// If it is set, Log goes to journald, too, and the agent does not wait long for either.
	Journal func(message string, fields map[string]string) error
	Health  health.Thresholds // the zero value = the configured ones
	// HealthRoot replaces / where health is measured; "" = this machine. Agents in a test share one
	// machine and must not judge each other by its disk.
	HealthRoot string
	Units      health.UnitLister // nil = systemd's, unless Host is given
	// Hooks runs the hooks in HooksDir that HooksOwner owns; nil = as services of systemd, and none if
	// Host is set. HooksStateFile replaces the file in /run that records which events the hooks were sent.
	Hooks                    hooks.Program
	HooksDir, HooksStateFile string
	HooksOwner               int
	// Restarting reports whether an agent that is being stopped starts again at once; nil = ask systemd.
	Restarting func(ctx context.Context) bool
	// Exit ends the process of an agent that hangs; nil = os.Exit.
	Exit func(code int)
	// Machine identifies this machine; 0 = derived from its hardware.
	Machine uint64
	// Probe checks the API at address:port over the network; nil = https.
	Probe func(ctx context.Context, target string) error
	// Services opens a watch on the Services of Kubernetes, and returns the function that ends it;
	// nil = client-go.
	Services func(cfg config.Kubernetes, api config.KubernetesAPI) (services.Source, func(), error)
	// Kubelet describes the unit that makes this host a Node; nil = systemd does, unless Host is given.
	Kubelet func(ctx context.Context, c *config.Candidate, master bool) host.Kubelet
	// Pods is the API for the pods of lost hosts; nil = that of the master, unless Host is given.
	Pods pods.Kubernetes
	// Disk is the disk that holds data_dir; nil = this machine's.
	Disk diskwatch.Disk
	// Memory locks the agent's memory; nil = the kernel does, unless Host is given.
	Memory resident.Locker
	// Fence switches a host off by a device; nil = fence.command.
	Fence func(ctx context.Context, o mastership.FenceRequest) error
}

// Net is a simulated network that replaces the real one.
type Net struct {
	Listen func(addr string) (net.Listener, error)
	Dial   func(ctx context.Context, network, addr string) (net.Conn, error)
	Gossip func(ip string, port int) (memberlist.NodeAwareTransport, error)
	// Announcements carries the announcements of services; nil = DNS-SD.
	Announcements func(avahi.Config) cluster.Announcements
}
