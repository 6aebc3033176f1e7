package localtraffic

import (
	"encoding/json"
	"testing"

	"relevo.dev/relevo/agent/kube"
)

func TestDependsOnHost(t *testing.T) {
	const local = `"spec": {"externalTrafficPolicy": "Local"}`
	for fields, want := range map[string]bool{
		`"spec": {"externalTrafficPolicy": "Cluster"}`: false,
		local: true,
		local + `, "status": {"loadBalancer": {"ingress": [{"ip": "192.0.2.11"}]}}`:   true,
		local + `, "status": {"loadBalancer": {"ingress": [{"ip": "192.0.2.200"}]}}`:  false,
		local + `, "metadata": {"annotations": {"relevo.dev/local-traffic": "true"}}`: false,
		`"spec": {"externalTrafficPolicy": "Local", "externalIPs": ["192.0.2.50"]}`:   true,
	} {
		var service kube.APIService
		if err := json.Unmarshal([]byte("{"+fields+"}"), &service); err != nil {
			t.Fatal(err)
		}
		if got := dependsOnHost(service, []string{"192.0.2.50", "192.0.2.11"}); got != want {
			t.Errorf("%s: %v", fields, got)
		}
	}
}
