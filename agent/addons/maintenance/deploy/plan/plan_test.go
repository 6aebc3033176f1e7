package plan

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/addons/maintenance/deploy/release"
	"relevo.dev/relevo/agent/api"
)

const version = "v1.36.3+k3s1"

var vip = netip.MustParsePrefix("192.168.1.250/24")

// The networks of k3s without settings.
var (
	defaultPods     = netip.MustParsePrefix("10.42.0.0/16")
	defaultServices = netip.MustParsePrefix("10.43.0.0/16")
)

// pi returns a bare Pi 4 with 4 GB, with changes.
func pi(n int, changes ...func(*Board)) Board {
	name := fmt.Sprint("pi", n)
	b := Board{Node: name, Machine: "aarch64", Memory: 3790 << 20, Free: 20e9, Route: true, Name: name, DataDir: defaultDataDir, Port: 6443,
		Pods: &Network{Prefix: defaultPods}, Services: &Network{Prefix: defaultServices},
		Networks: []netip.Prefix{netip.MustParsePrefix(fmt.Sprintf("192.168.1.%d/24", n))}}
	for _, change := range changes {
		change(&b)
	}
	return b
}

func mb(n int64) func(*Board) { return func(b *Board) { b.Memory = n << 20 } }
func zero(b *Board)           { b.Machine, b.Memory = "armv6l", 430<<20 }
func off(b *Board)            { b.Facts, b.Absent, b.Silent = Facts{}, "it does not answer", true }

// agent and server are k3s as its installer leaves it.
func agent(b *Board) {
	b.Version, b.AgentUnit, b.CA, b.Joins, b.Password = version, true, "ours", "192.168.1.1", true
}

func server(b *Board) {
	b.Version, b.ServerUnit, b.CA, b.Server, b.Ports = version, true, "ours", true, []int{6443, 10250}
	b.API = &APIFacts{Advertised: []netip.Addr{b.Networks[0].Addr()}}
}

// worker, standby and master are what a deployment leaves.
func worker(b *Board) {
	agent(b)
	b.Joins, b.Marker = vip.Addr().String(), &Marker{Role: api.RoleWorker, Version: version, Brought: true, Whole: true}
}

func standby(b *Board) {
	worker(b)
	b.ServerUnit, b.Candidate, b.Standby, b.VIP, b.Marker.Role, b.Marker.Candidate = true, true, true, vip, api.RoleStandby, true
}

func master(b *Board) {
	standby(b)
	b.Server, b.Marker.Role, b.API = true, api.RoleMaster, &APIFacts{Advertised: []netip.Addr{vip.Addr()}, Spread: SpreadFacts{Chosen: true, On: true}, Nodes: []string{"pi1", "pi9"}}
}

func dropIn(key, value string) func(*Board) {
	return func(b *Board) { b.DropIns = []api.Setting{{Key: key, Value: value, File: "a.yaml", Line: 2}} }
}

func vxlan(port int) func(*Board) { return func(b *Board) { b.VXLANPort = port } }

// udp takes a port, and tells of it as [Facts] does.
func udp(port int) func(*Board) {
	return func(b *Board) {
		if b.UDPPorts = []int{port}; slices.Contains(Ports, port) {
			b.Ports = b.UDPPorts
		}
	}
}

func member(b *Board) { b.Member = true }

func half(b *Board) { b.Marker.Whole = false }

func clusterOf(boards ...Board) Cluster {
	c := Cluster{Here: boards[0].Node, Boards: boards}
	for _, b := range boards {
		if b.Candidate && b.API != nil {
			c.Master, c.Served = b.Node, true
		}
	}
	return c
}

// complete answers the questions of a draft as boards would.
func complete(d *Draft) api.Job {
	files, address := d.Needs()
	var r Release
	if files.Node != "" {
		r = Release{Version: version, From: "stick"}
		if release.IsVersion(files.Args.Version) {
			r.Version = files.Args.Version
		}
	}
	at := vip
	if address.Args.Wanted != "" {
		at = netip.MustParsePrefix(address.Args.Wanted + "/24")
	}
	return d.Job(r, at)
}

// tell words a job: its roles, its steps with | between the stages, and all its texts.
func tell(j api.Job) (roles, steps, texts string) {
	texts = fmt.Sprint(j.Version, " ", j.VIP, j.Warnings, j.Obstacles)
	for _, b := range j.Boards {
		roles += fmt.Sprintf(" %s=%s", b.Node, b.Role)
		texts += fmt.Sprintf("\n%s: %s %v %v", b.Node, b.Why, b.Warnings, b.Goes)
	}
	for i, s := range j.Steps {
		switch {
		case i > 0 && j.Steps[i-1].Stage != s.Stage:
			steps += " | " + s.Node + ":"
		case i == 0 || j.Steps[i-1].Node != s.Node:
			steps += " " + s.Node + ":"
		default:
			steps += ","
		}
		steps += s.Name
	}
	return strings.TrimSpace(roles), strings.TrimSpace(steps), texts
}

func TestRoles(t *testing.T) {
	change := func(f func(*Board)) func(*Board) { return f }
	third := func(changes ...func(*Board)) []Board { return []Board{pi(1), pi(2), pi(3, changes...)} }
	joins := func(changes ...func(*Board)) []Board {
		return []Board{pi(1, master), pi(2, standby), pi(3, changes...)}
	}
	const voter3, worker3, all = "pi1=master pi2=standby pi3=voter", "pi1=master pi2=standby pi3=worker", "pi1=master pi2=standby pi3=standby"
	for name, c := range map[string]struct {
		boards      []Board
		spec        api.DeploySpec
		roles, says string // roles "" = it is refused
	}{
		"by memory":                  {boards: []Board{pi(1, zero), pi(2, mb(1850)), pi(3, mb(7800)), pi(4, mb(900)), pi(5, mb(430))}, roles: "pi3=master pi2=standby pi4=worker pi5=worker pi1=voter", says: "pi1: its processor is an ARMv6"},
		"1 GB if need be":            {boards: []Board{pi(1), pi(2, mb(900)), pi(3, mb(900))}, roles: worker3, says: "it has 1 GB of memory, and k3s asks for 2 GB"},
		"settings":                   {boards: third(func(b *Board) { b.Settings = []string{"cluster-cidr"} }), roles: "pi3=master pi1=standby pi2=standby"},
		"settings in vain":           {boards: joins(func(b *Board) { b.Settings = []string{"disable"} }), roles: all, says: "its config.yaml has disable"},
		"no master against a choice": {boards: []Board{pi(1, func(b *Board) { b.Marker = &Marker{Role: api.RoleVoter, Chosen: true, Whole: true} }), pi(2)}, roles: "pi2=master pi1=voter"},
		"cable first":                {boards: []Board{pi(1, func(b *Board) { b.Wireless = true }), pi(2), pi(3), pi(4)}, roles: "pi2=master pi3=standby pi4=standby pi1=worker"},
		"alone":                      {boards: []Board{pi(1)}, roles: "pi1=master", says: "no host can be a standby"},
		"two":                        {boards: []Board{pi(1), pi(2)}, roles: "pi1=master pi2=standby", says: "needs three hosts"},
		"only Zeros":                 {boards: []Board{pi(1, zero), pi(2, mb(430))}, says: "pi2: it has 512 MB of memory, and a server needs 1 GB"},
		"256 MB":                     {boards: third(mb(230)), roles: voter3, says: "k3s needs 512 MB"},
		"disk":                       {boards: third(func(b *Board) { b.Free = 1e9 }), roles: voter3, says: "1000 MB are free"},
		"cgroup v1":                  {boards: third(func(b *Board) { b.Cgroup = CgroupV1 }), roles: voter3, says: "cgroup v1"},
		"no route":                   {boards: third(func(b *Board) { b.Route = false }), roles: voter3, says: "no default route"},
		"clock":                      {boards: third(func(b *Board) { b.Ahead = -time.Hour }), roles: voter3, says: "its clock differs by 1h"},
		"clock of all":               {boards: []Board{pi(1, func(b *Board) { b.Early = true })}, says: "before this relevo was built"},
		"port of a node":             {boards: third(func(b *Board) { b.Ports = []int{10250} }), roles: voter3, says: "port 10250"},
		"port of VXLAN":              {boards: third(udp(8472)), roles: voter3, says: "port 8472"},
		"unused port of VXLAN":       {boards: []Board{pi(1, vxlan(4789)), pi(2), pi(3, udp(8472))}, roles: all},
		"chosen port of VXLAN":       {boards: []Board{pi(1, master, vxlan(4789)), pi(2), pi(3, udp(4789))}, roles: voter3, says: "port 4789"},
		"port of a server":           {boards: third(func(b *Board) { b.Ports = []int{80, 6443} }), roles: worker3, says: "takes port 80"},
		"one name twice":             {boards: third(func(b *Board) { b.Name = "pi2" }), roles: voter3, says: "would be called pi2"},
		"another network":            {boards: third(func(b *Board) { b.Networks = []netip.Prefix{netip.MustParsePrefix("10.0.0.3/8")} }), roles: worker3, says: "another network"},
		"kubeadm on one":             {boards: third(func(b *Board) { b.Other = "kubeadm" }), roles: voter3, says: "it has kubeadm, which is left alone"},
		"a foreign agent":            {boards: joins(agent, func(b *Board) { b.CA = "theirs" }), roles: voter3, says: "agent of another k3s cluster"},
		"one that never connected":   {boards: joins(agent, func(b *Board) { b.CA, b.Joins = "", "10.9.9.9" }), roles: voter3, says: "agent of another k3s cluster"},
		"what one has left":          {boards: third(func(b *Board) { b.CA = "theirs" }), roles: voter3, says: "move that folder away"},
		"a foreign server":           {boards: joins(server), roles: voter3, says: "a k3s server with data of its own"},
		"an older agent":             {boards: joins(agent, func(b *Board) { b.Version = "v1.30.1+k3s1" }), roles: worker3, says: "tells how to upgrade"},
		"a new card, an old name":    {boards: joins(func(b *Board) { b.Name = "pi9" }), roles: "pi1=master pi2=standby pi3=standby", says: "pi3 takes the place of the Node pi9"},
		"a silent board at first":    {boards: third(off), says: "pi3 may have a Kubernetes already"},
		"a silent board later":       {boards: joins(off), roles: voter3},
		"a silent standby counts":    {boards: append(joins(standby, off), pi(4)), roles: all + " pi4=worker"},
		"a server is adopted":        {boards: []Board{pi(1), pi(2, mb(900), server)}, roles: "pi2=master pi1=standby", says: "its k3s restarts"},
		"two servers":                {boards: []Board{pi(1, server), pi(2, server)}, says: "name the one to protect"},
		"a master of kubeadm":        {boards: []Board{pi(1, master, func(b *Board) { b.Other = "kubeadm" }), pi(2)}, says: "pi1 has kubeadm"},
		"no master at the moment":    {boards: []Board{pi(1, standby), pi(2, standby), pi(3)}, says: "no master at the moment"},
		"a master that was begun": {boards: third(mb(900), change(func(b *Board) {
			b.Marker = &Marker{Role: api.RoleMaster, Version: "v1.35.0+k3s1", VIP: netip.MustParseAddr("192.168.1.77")}
		})),
			roles: "pi3=master pi1=standby pi2=standby", says: "v1.35.0+k3s1 192.168.1.77"},
		"a version that was resolved":    {boards: third(func(b *Board) { b.Stored = "v1.35.0+k3s1" }), roles: all, says: "v1.35.0+k3s1"},
		"an earlier choice":              {boards: joins(func(b *Board) { b.Marker = &Marker{Role: api.RoleVoter, Chosen: true, Whole: true} }), roles: voter3},
		"flags":                          {boards: append(third(), pi(4)), spec: api.DeploySpec{Master: "PI3.local", Standbys: []string{"pi4"}, Voters: []string{"pi1"}}, roles: "pi3=master pi4=standby pi2=worker pi1=voter"},
		"no such board":                  {boards: third(), spec: api.DeploySpec{Workers: []string{"pi7"}}, says: `"pi7" is no member`},
		"two roles":                      {boards: third(), spec: api.DeploySpec{Master: "pi1", Workers: []string{"pi1"}}, says: "give it one role"},
		"a standby that cannot":          {boards: third(zero), spec: api.DeploySpec{Standbys: []string{"pi3"}}, says: "pi3 cannot be a standby"},
		"another master":                 {boards: joins(), spec: api.DeploySpec{Master: "pi2"}, says: "pi1 is the master already"},
		"no step back":                   {boards: joins(), spec: api.DeploySpec{Workers: []string{"pi2"}}, says: "takes nothing away"},
		"a drop-in declines":             {boards: joins(dropIn("candidate", "false")), roles: worker3, says: "`candidate: false` in a.yaml:2"},
		"a drop-in against a flag":       {boards: joins(dropIn("candidate", "false")), spec: api.DeploySpec{Standbys: []string{"pi3"}}, says: "a.yaml:2"},
		"a drop-in with another address": {boards: joins(dropIn("candidate.vip.address", "192.168.1.9/24")), says: "a.yaml:2 on pi3 sets candidate.vip.address"},
		"a drop-in with the address":     {boards: joins(dropIn("candidate.vip.address", vip.String())), roles: all},
		"a drop-in without an address":   {boards: joins(dropIn("candidate.vip", "false")), says: "needs the virtual IP"},
		"a drop-in with another Node":    {boards: joins(dropIn("kubernetes.node", "other")), says: "the name of its Node, pi3"},
		"a member of the first one":      {boards: third(member), roles: all, says: "it becomes a server"},
		"a member of a later one":        {boards: joins(member, mb(7800)), roles: worker3, says: "--standby pi3 makes it one"},
		"a member that claims a role":    {boards: joins(member, standby, half), roles: worker3},
		"a member that is named":         {boards: joins(member), spec: api.DeploySpec{Standbys: []string{"pi3"}}, roles: all, says: "it becomes a server"},
		"no upgrade":                     {boards: joins(), spec: api.DeploySpec{Version: "1.37.0"}, says: "upgrades nothing"},
		"another address":                {boards: joins(), spec: api.DeploySpec{VIP: "192.168.1.9"}, says: "leave --vip out"},
	} {
		t.Run(name, func(t *testing.T) {
			j := complete(Cast(clusterOf(c.boards...), c.spec))
			roles, steps, texts := tell(j)
			if len(j.Obstacles) > 0 {
				roles = steps // none
			}
			if roles != c.roles || !strings.Contains(texts, c.says) {
				t.Errorf("%q, want %q and %q in\n%s", roles, c.roles, c.says, texts)
			}
		})
	}
}

func TestSteps(t *testing.T) {
	cgroup := func(b *Board) { b.Cgroup = CgroupOff }
	adopted := func(b *Board) { b.Candidate, b.VIP = true, vip }
	for name, c := range map[string]struct {
		boards []Board
		want   string
	}{
		"bare boards": {[]Board{pi(1, cgroup), pi(2, cgroup), pi(3, zero)}, "pi1:download | pi2:fetch | pi1:begin pi2:begin | pi2:cgroup | pi1:cgroup | pi1:program pi2:program | " +
			"pi1:units,start,candidate,join | pi2:units,join | pi1:node pi2:node | pi2:candidate | pi2:copy | pi1:dns | pi2:switchover | pi1:switchover | pi1:finish pi2:finish | pi1:end-token | pi1:status"},
		"a cluster that is there": {[]Board{pi(1, server, adopted), pi(2, agent)}, "pi1:begin pi2:begin | pi1:program pi2:program | pi1:candidate,units,advertise,join | pi2:units,join | " +
			"pi1:node pi2:node | pi2:candidate | pi2:copy | pi1:dns | pi2:switchover | pi1:switchover | pi1:finish pi2:finish | pi1:end-token | pi1:status"},
		"a new worker": {[]Board{pi(1, master), pi(2, standby), pi(3, mb(430))}, "pi1:download | pi3:fetch | pi3:begin | pi3:program | pi3:units,join | pi3:node | pi3:finish pi1:finish | pi1:end-token | pi1:status"},
		"whole":        {[]Board{pi(1, master), pi(2, standby), pi(3, standby), pi(4, worker)}, ""},
		"all is there, and was not proven": {[]Board{pi(1, master), pi(2, standby, half)},
			"pi2:begin | pi2:program | pi2:units,join | pi2:node | pi2:candidate | pi2:copy | pi2:switchover | pi1:switchover | pi2:finish | pi1:end-token | pi1:status"},
	} {
		if _, got, _ := tell(complete(Cast(clusterOf(c.boards...), api.DeploySpec{}))); got != c.want {
			t.Errorf("%s:\n got %s\nwant %s", name, got, c.want)
		}
	}
}

func TestSpread(t *testing.T) {
	yes := true
	no := false
	for name, c := range map[string]struct {
		now        SpreadFacts
		flag       *bool
		args, says string // args "" = no step
	}{
		"offered":         {SpreadFacts{}, nil, "{}", "MB of memory"},
		"an exception":    {SpreadFacts{Exceptions: []string{"ACME"}}, nil, "{}", "ACME"},
		"a later one":     {SpreadFacts{Chosen: true, On: true, Exceptions: []string{"ACME"}}, nil, "", "ACME"},
		"declined":        {SpreadFacts{}, &no, `{"no_spread":true}`, ""},
		"declined before": {SpreadFacts{Chosen: true}, nil, "", ""},
		"turned on":       {SpreadFacts{Chosen: true}, &yes, "{}", "MB of memory"},
		"undone":          {SpreadFacts{Chosen: true, On: true}, &no, `{"no_spread":true}`, "goes back"},
	} {
		first := pi(1, master)
		first.API.Spread = c.now
		job := complete(Cast(clusterOf(first, pi(2, standby)), api.DeploySpec{Spread: c.flag}))
		args := ""
		if len(job.Steps) > 0 {
			args = string(job.Steps[0].Args)
		}
		if _, steps, texts := tell(job); args != c.args || !strings.Contains(texts, c.says) {
			t.Errorf("%s: %s with %s: %s", name, steps, args, texts)
		}
	}
}

// TestNoHarm: whatever boards there are and whatever is asked, one that has another Kubernetes gets no step that changes
// it, and a server is started only where the cluster has none.
func TestNoHarm(t *testing.T) {
	kinds := [][]func(*Board){nil, nil, {zero}, {off}, {agent}, {server}, {worker}, {standby}, {standby, half}, {master}, {master, half},
		{func(b *Board) { b.Other = "kubeadm" }}, {agent, func(b *Board) { b.CA = "theirs" }}, {server, func(b *Board) { b.CA = "others" }}}
	r, planned := rand.New(rand.NewPCG(1, 2)), 0
	for range 20000 {
		var boards []Board
		for n := range 1 + r.IntN(4) {
			boards = append(boards, pi(n+1, kinds[r.IntN(len(kinds))]...))
		}
		some := func() []string { return []string{boards[r.IntN(len(boards))].Node}[:r.IntN(5)/4] }
		c := clusterOf(boards...)
		j := complete(Cast(c, api.DeploySpec{Master: strings.Join(some(), ""), Standbys: some(), Workers: some(), Voters: some()}))
		if len(j.Steps) == 0 {
			continue
		}
		planned++
		m := c.board(j.Boards[0].Node)
		for _, s := range j.Steps {
			b := c.board(s.Node)
			harmless := slices.Contains([]string{Download, Begin, Finish, EndToken}, s.Name)
			foreign := b.Other != "" || b.Absent != "" || b != m && !b.Candidate && (b.Server || b.CA != "" && b.CA != m.CA)
			second := s.Name == Start && !b.Candidate && slices.ContainsFunc(boards, func(o Board) bool { return o.Candidate || o.Silent })
			if foreign && !harmless || second {
				_, steps, texts := tell(j)
				t.Fatalf("%s on %s in %s\n%s\n%+v", s.Name, s.Node, steps, texts, boards)
			}
		}
	}
	if planned < 2000 {
		t.Errorf("only %d plans had steps", planned)
	}
}

func TestUndo(t *testing.T) {
	byHand := func(b *Board) { b.Marker.Brought = false }
	photos := func(b *Board) { b.Volumes = []string{"/photos"} }
	for name, c := range map[string]struct {
		boards      []Board // the last one is taken back
		steps, says string
	}{
		"a worker":            {[]Board{pi(1, master), pi(2, worker, photos)}, "pi2:resign,uninstall,delete-node,forget", "the volume /photos"},
		"an application":      {[]Board{pi(1, master), pi(2, worker, func(b *Board) { b.Apps = []string{"wiki"} })}, "pi2:resign,uninstall,delete-node,forget", "the application wiki stops"},
		"the last standby":    {[]Board{pi(1, master), pi(2, standby)}, "pi2:resign,uninstall,delete-node,forget", "no standby is left"},
		"k3s was there":       {[]Board{pi(1, master), pi(2, standby, byHand, photos)}, "pi2:resign,forget", "stays [] [its replica of the cluster's data and keys]"},
		"a drop-in":           {[]Board{pi(1, master), pi(2, standby, dropIn("candidate.control_plane.kind", "k3s"))}, "", "stays a candidate"},
		"nothing was added":   {[]Board{pi(1, master), pi(2, agent)}, "", "nothing to take back"},
		"the master":          {[]Board{pi(2, worker), pi(1, master)}, "", "pi1 is the master"},
		"and a silent board":  {[]Board{pi(2, off), pi(1, master)}, "", "pi1 is the master"},
		"the last board":      {[]Board{pi(2), pi(1, master)}, "pi1:resign,uninstall,forget", "the cluster itself"},
		"a master by hand":    {[]Board{pi(1, master, byHand)}, "", "pi1 is the master"},
		"without a master":    {[]Board{pi(1, standby), pi(2, standby)}, "", "may have the newest data"},
		"in another cluster":  {[]Board{pi(1, master), pi(2, worker, func(b *Board) { b.CA = "theirs" })}, "", "another Kubernetes by now"},
		"a board that is off": {[]Board{pi(1, master), pi(2, off)}, "", "does not answer"},
	} {
		if _, steps, texts := tell(Undo(clusterOf(c.boards...), c.boards[len(c.boards)-1].Node)); steps != c.steps || !strings.Contains(texts, c.says) {
			t.Errorf("%s: %q, want %q and %q in\n%s", name, steps, c.steps, c.says, texts)
		}
	}
}
