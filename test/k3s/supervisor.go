package main

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"
	"strings"

	"relevo.dev/relevo/agent/kube"
)

// innerPort returns the port of kube-apiserver itself, on loopback.
func (o *options) innerPort() string {
	port, _ := strconv.Atoi(o.port) // listening on o.port fails then
	return strconv.Itoa(port + 1)
}

// forward connects the clients of the public port to kube-apiserver, until the listener fails.
func (o *options) forward(l net.Listener) error {
	for {
		client, err := l.Accept()
		if err != nil {
			return err
		}
		go func() {
			defer client.Close()
			// In k3s this hop is a function call, which no firewall holds back. So it gets the agent's exemption.
			api, err := kube.Dial(context.Background(), "tcp", "127.0.0.1:"+o.innerPort())
			if err != nil {
				return
			}
			go func() {
				defer api.Close()
				_, _ = io.Copy(api, client)
			}()
			_, _ = io.Copy(client, api)
		}()
	}
}

// publishEndpoints points the Service kubernetes at the public port. Upstream's kube-apiserver would name its own.
func (o *options) publishEndpoints(ctx context.Context, client *http.Client) error {
	for path, object := range map[string]string{
		"api/v1/namespaces/default/endpoints": `{"apiVersion": "v1", "kind": "Endpoints",
			"metadata": {"name": "kubernetes", "labels": {"endpointslice.kubernetes.io/skip-mirror": "true"},
				"annotations": {"` + flannelAnnotation + `": ` + strconv.Quote(flannelBackend()) + `}},
			"subsets": [{"addresses": [{"ip": %q}], "ports": [{"name": "https", "port": %s}]}]}`,
		"apis/discovery.k8s.io/v1/namespaces/default/endpointslices": `{"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice",
			"metadata": {"name": "kubernetes", "labels": {"kubernetes.io/service-name": "kubernetes"}},
			"addressType": "IPv4", "endpoints": [{"addresses": [%q]}], "ports": [{"name": "https", "port": %s}]}`,
	} {
		url := fmt.Sprintf("https://127.0.0.1:%s/%s/kubernetes?fieldManager=k3s&force=true", o.innerPort(), path)
		request, err := http.NewRequestWithContext(ctx, http.MethodPatch, url, strings.NewReader(fmt.Sprintf(object, o.advertise, o.port)))
		if err != nil {
			return err
		}
		request.Header.Set("Content-Type", "application/apply-patch+yaml")
		response, err := client.Do(request)
		if err != nil {
			return err
		}
		response.Body.Close()
		if response.StatusCode/100 != 2 {
			return fmt.Errorf("apply %s: %s", path, response.Status)
		}
	}
	return nil
}
