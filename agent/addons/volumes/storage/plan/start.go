package plan

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/storage/podspec"
	"relevo.dev/relevo/agent/addons/volumes/storage/steps"
)

// listedImages is the length at which a kubelet cuts its list of images off, by default.
const listedImages = 50

// Offer is what a host has for the pods of one workload.
type Offer struct {
	Host        string
	Allocatable podspec.Resources
	Requested   podspec.Resources // by its present pods
	Rivals      []Rival
	Paths       map[string]steps.PathState
	Images      [][]string // the names of each image that its Node lists
	LastPull    ImagePull
	Resolvers   []string
	// ServesDNS means that the workload is a DNS server. OwnAddresses has the addresses at which it may answer.
	ServesDNS    bool
	OwnAddresses []string
}

// NodeStatus has the fields of a Node's status that tell which pods could start there.
type NodeStatus struct {
	Allocatable map[string]string
	Images      []struct{ Names []string }
}

// Offer returns what the Node has for pods, before those that it runs are counted.
func (s NodeStatus) Offer(host string) Offer {
	offer := Offer{Host: host, Allocatable: podspec.ParseResources(s.Allocatable), Requested: podspec.Resources{}}
	for _, image := range s.Images {
		offer.Images = append(offer.Images, image.Names)
	}
	return offer
}

// Rival is another workload that would move to the same host in the same failure, and comes first.
type Rival struct {
	Subject  string
	Requests podspec.Resources
}

// ImagePull is the outcome of fetching a workload's images on a host.
type ImagePull struct {
	At      time.Time `json:"at"`
	Images  []string  `json:"images"`
	Failed  bool      `json:"failed,omitempty"`  // the host cannot get one of them
	Culprit string    `json:"culprit,omitempty"` // that image; older releases have not stored it
	Fetched bool      `json:"fetched,omitempty"` // with neither, the attempt has shown nothing
	Refused bool      `json:"refused,omitempty"` // by a quota or policy, so the next attempt is likely to show nothing either
}

// Prospect tells whether pods would start on a host.
type Prospect struct {
	Lacks    string   // why they would not, with the remedy
	Risks    []string // what cannot be checked
	Unlisted []string // the images that its Node does not list
}

func (p *Prospect) lack(format string, args ...any) {
	p.Lacks = cmp.Or(p.Lacks, fmt.Sprintf(format, args...))
}

func (p *Prospect) risk(format string, args ...any) {
	const maxRisks = 8 // All workloads have to fit into one answer.
	if len(p.Risks) < maxRisks {
		p.Risks = append(p.Risks, fmt.Sprintf(format, args...))
	}
}

// JudgeStart compares what pods need with what a host has. Only what is known to be missing is an obstacle.
func JudgeStart(needs podspec.Needs, offer Offer) Prospect {
	var prospect Prospect
	for _, path := range needs.Paths {
		prospect.checkPath(path, offer)
	}
	for _, image := range needs.Images {
		prospect.checkImage(image, offer)
	}
	prospect.checkResources(needs.Requests, offer)
	if needs.Requests["memory"] == 0 && len(needs.Images) > 0 {
		prospect.risk("its pods request no memory, so %s may have too little", offer.Host)
	}
	if needs.Neighbours {
		prospect.risk("its pod affinity or topology spread may exclude %s", offer.Host)
	}
	return prospect
}

func (p *Prospect) checkPath(path podspec.Path, offer Offer) {
	switch state := offer.Paths[path.Path]; {
	case state == "":
		p.risk("%s does not tell whether it has %s", offer.Host, path.Path)
	case state == steps.PathMissing, state == steps.PathEmpty && path.Device:
		p.lack("it needs %s, which %s lacks", path.Path, offer.Host)
	case state == steps.PathEmpty && path.Data:
		p.lack("it reads %s, which is empty on %s", path.Path, offer.Host)
	case path.Device:
		p.risk("%s may be another kind of device on %s", path.Path, offer.Host)
	case path.Data:
		p.risk("%s may have other content on %s", path.Path, offer.Host)
	}
}

func (p *Prospect) checkImage(image podspec.Image, offer Offer) {
	if image.Policy == podspec.PullAlways {
		p.checkRegistry(image.Name, offer)
	}
	if slices.ContainsFunc(offer.Images, image.In) {
		return
	}
	p.Unlisted = append(p.Unlisted, image.Name)
	tried := slices.Contains(offer.LastPull.Images, image.Name)
	listIsComplete := len(offer.Images) > 0 && len(offer.Images) < listedImages
	switch {
	case tried && offer.LastPull.Fetched: // The list lags, or is cut off. If the image is gone, the next pull shows it.
	case image.Policy == podspec.PullNever && listIsComplete:
		p.lack("it needs the image %s, which %s lacks and never pulls: import it there", image.Name, offer.Host)
	case tried && offer.LastPull.Failed && cmp.Or(offer.LastPull.Culprit, image.Name) == image.Name:
		p.lack("it needs the image %s, which %s cannot pull: import it there, or push it to a registry", image.Name, offer.Host)
	default:
		p.risk("%s has not fetched the image %s", offer.Host, image.Name)
	}
}

// checkRegistry judges an image for which the kubelet asks the registry at each start, even if it has the image.
func (p *Prospect) checkRegistry(image string, offer Offer) {
	const remedy = "set imagePullPolicy: IfNotPresent"
	hasOtherResolver := len(offer.Resolvers) == 0 ||
		slices.ContainsFunc(offer.Resolvers, func(server string) bool { return !slices.Contains(offer.OwnAddresses, server) })
	switch {
	case !offer.ServesDNS:
		p.risk("%s is pulled at each start, so its registry has to answer; or %s", image, remedy)
	case hasOtherResolver:
		p.risk("%s is pulled at each start, which fails if the DNS server of %s forwards to this one: %s", image, offer.Host, remedy)
	default:
		p.lack("%s is pulled at each start, and %s needs this very DNS server to find the registry: %s", image, offer.Host, remedy)
	}
}

func (p *Prospect) checkResources(requests podspec.Resources, offer Offer) {
	taken := podspec.Resources{}
	taken.Add(offer.Requested)
	if why := offer.shortage(requests, taken); why != "" {
		p.lack("%s", why)
	}
	for _, rival := range offer.Rivals {
		if offer.shortage(rival.Requests, taken) != "" { // It would not move.
			continue
		}
		taken.Add(rival.Requests)
		if why := offer.shortage(requests, taken); why != "" {
			p.lack("%s once %s has moved there", why, rival.Subject)
		}
	}
}

// shortage names the first of some requests that the host cannot grant beside those in taken, or returns "".
func (o Offer) shortage(requests, taken podspec.Resources) string {
	for _, name := range slices.Sorted(maps.Keys(requests)) {
		wanted := requests[name]
		free := max(0, o.Allocatable[name]-taken[name])
		switch {
		case strings.HasPrefix(name, podspec.PortPrefix):
			if taken[name] > 0 {
				return fmt.Sprintf("it needs %s, which is taken on %s", name, o.Host)
			}
		case wanted <= free:
		case name == "memory" || name == "ephemeral-storage":
			return fmt.Sprintf("it needs %d MB of %s, and %s has %d MB left", (wanted-1)/1e6+1, name, o.Host, free/1e6)
		case name == "cpu":
			return fmt.Sprintf("it needs %dm of cpu, and %s has %dm left", wanted, o.Host, free)
		default:
			return fmt.Sprintf("it needs %d of %s, and %s has %d left", wanted, name, o.Host, free)
		}
	}
	return ""
}

// NotePull keeps the outcome of a pull on a host, if an automatic failover depends on it.
func (r *Record) NotePull(host string, pull ImagePull) {
	if r.AutoFailover == nil {
		return
	}
	if r.Pulls == nil {
		r.Pulls = map[string]ImagePull{}
	}
	r.Pulls[host] = pull
}

// pullIsDue reports whether the copy target should fetch images that its Node does not list: at once if one is new,
// and otherwise rarely, since each attempt writes. A kubelet deletes unused images when its disk fills up.
func (r *Record) pullIsDue(unlisted []string, now time.Time) bool {
	last := r.Pulls[r.CopyTarget.Host]
	pause := 6 * time.Hour
	if !last.Fetched && !last.Refused { // A large image may have needed more time than lies between two copies.
		pause = 30 * time.Minute
	}
	return slices.ContainsFunc(unlisted, func(image string) bool {
		return !slices.Contains(last.Images, image) || now.Sub(last.At).Abs() > pause
	})
}
