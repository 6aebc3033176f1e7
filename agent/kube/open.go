package kube

import (
	"relevo.dev/relevo/agent/config"
)

// Open returns a client for the API that the configuration names.
func Open(api config.KubernetesAPI) (*Client, error) {
	return New(Config{URL: api.URL, ServerName: api.ServerName, CAFile: api.CAFile, TokenFile: api.TokenFile, ClientCertFile: api.ClientCertFile, ClientKeyFile: api.ClientKeyFile})
}

// OpenMaster returns a client with the credentials by which the agent of a master looks after its API.
func OpenMaster(a config.API) (*Client, error) {
	return New(Config{URL: a.URL, ServerName: a.ServerName, CAFile: a.CAFile, TokenFile: a.TokenFile, ClientCertFile: a.ClientCertFile, ClientKeyFile: a.ClientKeyFile})
}
