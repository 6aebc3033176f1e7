package apps

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/apps/folder"
	"relevo.dev/relevo/agent/addons/volumes/storage"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/rpc"
	"relevo.dev/relevo/agent/events/audit"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/sanitize"
)

// PathLog is the call that asks the master for an application's log.
const PathLog = "/v1/apps/log"

const (
	maxLogLines      = 200      // of each container
	maxLogBytes      = 24 << 10 // of all containers
	maxLogContainers = 8
	logTimeout       = 8 * time.Second
)

// Logs reads the logs of applications, through the master.
type Logs struct {
	cluster *cluster.Directory
	audit   *audit.Auditor
}

// NewLogs makes a Logs.
func NewLogs(c *cluster.Directory, a *audit.Auditor) *Logs { return &Logs{cluster: c, audit: a} }

// Register adds the route on which the master returns an application's log.
func (l *Logs) Register(mux *rpc.Mux) { rpc.Handle(mux, PathLog, rpc.AmongServers, l.handle) }

// Orders returns the action that shows an application's log.
func (l *Logs) Orders() []api.Action {
	return []api.Action{{Verb: api.VerbAppLog, On: api.OnThisHost, Do: l.request}}
}

// request fetches an application's log from the master, and adds it to the reply.
func (l *Logs) request(ctx context.Context, order api.Order, reply api.Done) (_ api.Done, err error) {
	// If this host is the master, AskMaster calls l.handle directly.
	reply.Logs, err = storage.AskMaster(ctx, l.cluster, PathLog, order, l.handle)
	return reply, err
}

// handle reads an application's log from Kubernetes, on the master. A request from another host is audited.
func (l *Logs) handle(ctx context.Context, from string, order api.Order) ([]api.ContainerLog, error) {
	name := strings.ToLower(order.To)
	if !folder.ValidName(name) {
		return nil, fmt.Errorf("no application is called %.50q: `relevo app` lists them", order.To)
	}
	// A simulated host, as in the demo, has no real Kubernetes to ask.
	if l.cluster.Phase() != lease.Master || l.cluster.Simulated {
		return nil, storage.ErrNotServing
	}
	if from != l.cluster.Config.Node {
		err := l.cluster.RequireEnrolled(ctx, from)
		const maxUserName = 128
		// A refused request is audited too, so err is checked afterwards.
		l.audit.RecordForwarded(from, sanitize.Line(order.By, maxUserName), string(api.VerbAppLog), name, "", err)
		if err != nil {
			return nil, err
		}
	}
	client, err := kube.OpenMaster(l.cluster.Config.Candidate.ControlPlane.API)
	if err != nil {
		return nil, fmt.Errorf("read the log of %s: %w", name, err)
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(ctx, logTimeout)
	defer cancel()
	return readLogs(ctx, client, name)
}

// readLogs returns the end of the log of each container of an application, init containers first.
func readLogs(ctx context.Context, client *kube.Client, name string) ([]api.ContainerLog, error) {
	pods, err := client.Pods(ctx, folder.Namespace(name), folder.Label)
	if err != nil {
		return nil, fmt.Errorf("list the pods of %s: %w", name, err)
	}
	// Count the containers first, since they share maxLogBytes equally.
	containers := 0
	for _, pod := range pods {
		containers += len(pod.Status.InitContainerStatuses) + len(pod.Status.ContainerStatuses)
	}
	containers = min(containers, maxLogContainers)
	var logs []api.ContainerLog
	for _, pod := range pods {
		for _, container := range slices.Concat(pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses) {
			if len(logs) == containers {
				return logs, nil
			}
			text, err := client.Log(ctx, pod, container.Name, maxLogLines)
			log := api.ContainerLog{
				Pod:       pod.Metadata.Name,
				Container: container.Name,
				Lines:     lastLines(text, maxLogBytes/containers),
			}
			if err != nil {
				log.Error = sanitize.Line(err.Error(), sanitize.MaxText)
			}
			logs = append(logs, log)
		}
	}
	return logs, nil
}

// lastLines returns the last lines of a log that fit into room bytes, without colours and control characters.
func lastLines(text string, room int) []string {
	colours := regexp.MustCompile(`\x1b\[[0-9;]*m`)
	var lines []string
	for text != "" && len(lines) < maxLogLines {
		text = strings.TrimSuffix(text, "\n")
		start := strings.LastIndexByte(text, '\n') + 1
		line := sanitize.Text(text[start:], sanitize.MaxText)
		line = sanitize.Line(colours.ReplaceAllString(line, ""), sanitize.MaxText)
		room -= len(line) + 1
		if room < 0 {
			break
		}
		lines = append(lines, line)
		text = text[:start]
	}
	slices.Reverse(lines)
	return lines
}
