package workloads

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/hostpaths"
	"relevo.dev/relevo/agent/addons/volumes/storage"
	"relevo.dev/relevo/agent/addons/volumes/workloads/judge"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/kube"
)

// The ConfigMap that has a [judge.Home] for each [judge.Service.Key] with a writable hostPath.
const (
	configMaps = "/api/v1/namespaces/kube-system/configmaps"
	homesName  = "relevo-host-paths"
)

func readHomes(ctx context.Context, client storage.Kubernetes) (map[string]judge.Home, error) {
	var stored storage.ConfigMap
	err := client.Get(ctx, configMaps+"/"+homesName+fromCache, &stored)
	homes := map[string]judge.Home{}
	for key, text := range stored.Data {
		var home judge.Home
		if json.Unmarshal([]byte(text), &home) == nil {
			homes[key] = home
		}
	}
	return homes, err
}

// updateHomes adds the homes of new services, and deletes those that no service needs. It changes only a vacant one, so it
// cannot undo an acceptance.
func updateHomes(ctx context.Context, client storage.Kubernetes, stored map[string]judge.Home, services []judge.Service) error {
	ctx, cancel := context.WithTimeout(ctx, time.Second) // The list is waiting, and the next one tries again.
	defer cancel()
	changes := map[string]*judge.Home{}
	for key := range stored {
		changes[key] = nil
	}
	for _, service := range services {
		switch home, known := stored[service.Key]; {
		case service.Home == judge.Home{}:
		case known && (!home.Vacant || service.Home.Vacant):
			delete(changes, service.Key)
		default:
			changes[service.Key] = &service.Home
		}
	}
	if len(changes) == 0 {
		return nil
	}
	return writeHomes(ctx, client, changes)
}

// writeHomes stores some homes. nil deletes one.
func writeHomes(ctx context.Context, client storage.Kubernetes, homes map[string]*judge.Home) error {
	data := map[string]any{}
	for key, home := range homes {
		data[key] = nil
		if home != nil {
			text, _ := json.Marshal(home) // Plain data cannot fail.
			data[key] = string(text)
		}
	}
	return mergeConfigMap(ctx, client, homesName, data)
}

// mergeConfigMap sets some keys of a ConfigMap in kube-system. nil deletes one.
func mergeConfigMap(ctx context.Context, client storage.Kubernetes, name string, data map[string]any) error {
	object := map[string]any{"metadata": map[string]any{"name": name}, "data": data}
	err := client.Merge(ctx, configMaps+"/"+name, object, nil)
	if kube.IsNotFound(err) {
		return client.Create(ctx, configMaps, object, nil)
	}
	return err
}

// acceptNamed lets a service go on without its earlier data or its last writes, or makes its present host the home of
// its hostPath. The name may also be that of a record.
func (s *Service) acceptNamed(ctx context.Context, controller *storage.Controller, name string) (string, error) {
	seen, err := s.read(ctx, controller)
	if err != nil {
		return "", err
	}
	accepted, err := chooseAcceptance(seen.Records, judge.Services(seen), name)
	switch {
	case err != nil:
		return "", err
	case accepted.lostWrites != "":
		return controller.AcceptLoss(ctx, accepted.lostWrites)
	case accepted.earlier.Record != "":
		return controller.AcceptNewStart(ctx, accepted.earlier.Record, accepted.earlier.Claims)
	}
	stray := accepted.stray
	if len(stray.Waiting) > 0 {
		return startWithoutData(ctx, controller.Kube, stray)
	}
	if err := writeHomes(ctx, controller.Kube, map[string]*judge.Home{stray.Key: new(seen.HomeOn(stray.Hosts[0]))}); err != nil {
		return "", fmt.Errorf("accept the loss of %s: %w", stray.Title, err)
	}
	return stray.Title + " goes on with its data on " + stray.Hosts[0] + "; nothing on " + stray.DataOn + " was deleted", nil
}

// remindOfHostPaths returns a clause for each service that lacks its hostPath, since `accept-loss` without a name leaves those alone.
func (s *Service) remindOfHostPaths(ctx context.Context, controller *storage.Controller) (text string) {
	seen, err := s.read(ctx, controller)
	if err != nil { // The status has them too.
		return ""
	}
	for _, service := range judge.Services(seen) {
		if service.LacksHostPath() {
			text += fmt.Sprintf("; %[1]s still lacks the data of its hostPath: `sudo relevo workloads accept-loss %[1]s` goes on without it", service.Title)
		}
	}
	return text
}

// startWithoutData ends the wait of a service's pods for their hostPath. One that a replacement holds starts there, since
// the owner may have put the data on it.
func startWithoutData(ctx context.Context, client storage.Kubernetes, service *judge.Service) (string, error) {
	err := writeHomes(ctx, client, map[string]*judge.Home{service.Key: {Vacant: true}})
	for _, pod := range service.Waiting {
		switch {
		case err != nil:
		case pod.OnReplacement:
			err = hostpaths.Resume(ctx, client, service.Namespace, pod.Name)
		default:
			err = client.Delete(ctx, hostpaths.PodPath(service.Namespace, pod.Name))
		}
	}
	if err != nil {
		return "", fmt.Errorf("accept the loss of %s: %w", service.Title, err)
	}
	return service.Title + " starts without the data of its hostPath; nothing on " + service.Waiting[0].Host + " was deleted", nil
}

// keepHostPaths keeps pods with the data of their hostPaths, while the controller runs.
func (s *Service) keepHostPaths(controller *storage.Controller) {
	givenUp := func(ctx context.Context) (nodes []string, err error) {
		trust := s.cluster.Quorum.State().Trust
		tokens := slices.DeleteFunc(slices.Clone(trust.Tokens), func(t quorum.Token) bool { return !t.Replace || t.Revoked })
		if len(tokens) == 0 && len(trust.Removed) == 0 {
			return nil, nil
		}
		hosts, err := s.readHosts(kube.WithView(ctx), controller.Kube)
		for _, host := range hosts {
			replaces := func(t quorum.Token) bool { // A used token says nothing about a later outage of the new host.
				return t.Node == host.Name && ((t.Used == 0 && s.cluster.Now().Before(t.Until)) || t.At.After(host.LastHeard))
			}
			if host.Removed || slices.ContainsFunc(tokens, replaces) {
				nodes = append(nodes, host.Node.Name)
			}
		}
		return nodes, err
	}
	hostpaths.Keep(controller.Context(), controller.Kube, &controller.Memo, hostpaths.Hosts{GivenUp: givenUp, Changed: s.cluster.Changed}, s.cluster.WarnOnce)
}

// acceptance is one loss. Exactly one of its fields is set.
type acceptance struct {
	lostWrites string // the name of a record
	earlier    judge.Earlier
	stray      *judge.Service
}

// errLacksNothing means that a service has no loss to accept, as after its acceptance.
var errLacksNothing = errors.New("is not known to lack any data")

// chooseAcceptance returns the loss that a name stands for. An [api.Loss.App] never stands for the earlier data of its
// record, which may be all of its data.
func chooseAcceptance(records []storage.Overview, services []judge.Service, name string) (acceptance, error) {
	for _, view := range records {
		record := view.Record
		byPath := strings.EqualFold(api.AppPath(record.Name), name)
		switch claims := record.EarlierClaims(); {
		case byPath && len(claims) > 0:
			return acceptance{earlier: judge.Earlier{Record: record.Name, Claims: claims}}, nil
		case record.Name == name && record.LostWritesHost() != "":
			return acceptance{lostWrites: record.Name}, nil
		case record.Name == name && record.Namespace() != "": // No service has such a name.
			return acceptance{}, fmt.Errorf("%s %w", api.AppTitle(name), errLacksNothing)
		}
	}
	named, err := findService(services, name)
	if err != nil {
		return acceptance{}, err
	}
	for _, service := range named {
		switch {
		case service.Earlier.Record != "":
			return acceptance{earlier: service.Earlier}, nil
		case service.LacksHostPath():
			return acceptance{stray: &service}, nil
		case service.Forecast.AwaitsData && service.Alarming():
			return acceptance{}, fmt.Errorf("%s may still run on %[2]s: pull its plug, and type `sudo relevo lost %[2]s` first", service.Title, service.Incident)
		case slices.ContainsFunc(records, func(view storage.Overview) bool {
			return view.Record.Name == service.App && view.Record.LostWritesHost() != ""
		}):
			return acceptance{lostWrites: service.App}, nil
		}
	}
	return acceptance{}, fmt.Errorf("%s %w: `sudo relevo workloads accept-loss`, without a name, accepts what all copies lack", named[0].Title, errLacksNothing)
}
