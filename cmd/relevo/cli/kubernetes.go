package cli

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"time"

	"github.com/spf13/cobra"
	"k8s.io/apimachinery/pkg/util/validation"

	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/kube"
)

func newKubernetesCommand(a *App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "kubernetes",
		Short: "Manage the kubeconfig, the API endpoint and relevo's ServiceAccount",
		Long: "Print a kubeconfig for the virtual IP, migrate a kubeadm cluster to it, or create a\n" +
			"ServiceAccount for relevo. By default the master's agent uses the credentials of\n" +
			"candidate.control_plane.api. A ServiceAccount lets you limit its permissions, and lets\n" +
			"other hosts report their Node conditions.",
	}
	cmd.AddCommand(newKubernetesConfigCommand(a), newKubernetesEndpointCommand(a),
		newKubernetesRBACCommand(a), newKubernetesTokenCommand(a))
	return cmd
}

const kubeNamespace = "kube-system"

func newKubernetesRBACCommand(a *App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "rbac",
		Short: "Print the manifests of a read-only ServiceAccount",
		Long: "Print manifests for `kubectl apply -f -`: a ServiceAccount relevo that can only read\n" +
			"Services, EndpointSlices, Nodes and routes such as Ingresses, and the Secret with its token.",
		Args: cobra.NoArgs,
	}
	rbac := kube.RBAC{}
	cmd.Flags().StringVarP(&rbac.Namespace, "namespace", "n", kubeNamespace, "`namespace` of the ServiceAccount")
	cmd.Flags().BoolVar(&rbac.Conditions, "conditions", false, "also allow writing Node conditions and events")
	cmd.Flags().StringSliceVar(&rbac.Nodes, "nodes", nil, "`names` of the Nodes whose conditions it can write (default: all)")
	cmd.Flags().BoolVar(&rbac.Balancer, "load-balancer", false, "also allow assigning Service addresses, for kubernetes.load_balancer")
	cmd.Flags().StringVar(&rbac.Import, "import", "", "also allow writing Services in this `namespace`, for domains.import")
	cmd.RunE = func(*cobra.Command, []string) error {
		if err := checkNamespace(rbac.Namespace); err != nil {
			return err
		}
		if rbac.Import != "" && checkNamespace(rbac.Import) != nil {
			return fmt.Errorf("--import: %q is not a valid namespace: name the one in domains.import", rbac.Import)
		}
		for _, n := range rbac.Nodes {
			if len(validation.IsDNS1123Subdomain(n)) > 0 {
				return fmt.Errorf("--nodes: %q is not a valid Node name: `kubectl get nodes` lists them", n)
			}
		}
		if len(rbac.Nodes) > 0 && !rbac.Conditions {
			return errors.New("--nodes limits which Nodes can be written, so it works only together with --conditions: " +
				"add that, or leave --nodes out")
		}
		fmt.Fprint(a.Stdout, kube.Manifests(rbac))
		return nil
	}
	return cmd
}

func checkNamespace(name string) error {
	if len(validation.IsDNS1123Label(name)) > 0 {
		return fmt.Errorf("--namespace: %q is not a valid namespace: use a-z, 0-9, and hyphens in between", name)
	}
	return nil
}

func newKubernetesTokenCommand(a *App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "token",
		Short: "Print that ServiceAccount's token, on the master",
		Long: "Print the token of the account that `relevo kubernetes rbac` describes. The command gets it\n" +
			"from the API server, with the credentials of candidate.control_plane.api, so run it as root\n" +
			"on the master. The agent notices a replaced token file.",
		Args: cobra.NoArgs,
	}
	path := cmd.Flags().String("config", config.DefaultPath, "configuration `file`")
	namespace := cmd.Flags().StringP("namespace", "n", kubeNamespace, "`namespace` of the ServiceAccount")
	lifetime := cmd.Flags().Duration("duration", 0, "create a token that expires after this time, at least 10m (default: it never expires)")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if err := checkNamespace(*namespace); err != nil {
			return err
		}
		if *lifetime != 0 && *lifetime < 10*time.Minute {
			return fmt.Errorf("--duration: %v is too short, since Kubernetes tokens are valid for at least 10m: "+
				"use more, or leave --duration out", *lifetime)
		}
		cfg, err := config.LoadForPeople(*path)
		if err != nil {
			return AsRoot(err)
		}
		if cfg.Candidate == nil {
			return errors.New("this host is not a candidate, so it has no credentials for the API server: " +
				"run this on the master, or use `kubectl create token relevo -n " + *namespace + "`")
		}
		token, err := fetchServiceAccountToken(cmd.Context(), cfg.Candidate.ControlPlane.API, *namespace, *lifetime)
		if err != nil {
			return err
		}
		fmt.Fprintln(a.Stdout, token)
		return nil
	}
	return cmd
}

// fetchServiceAccountToken gets a token of relevo's ServiceAccount from the API server: a new one that expires after
// lifetime or, if lifetime is 0, the permanent one.
func fetchServiceAccountToken(ctx context.Context, api config.API, namespace string, lifetime time.Duration) (string, error) {
	client, err := kube.OpenMaster(api)
	const onMaster = "run this as root on the master, which `relevo status` names"
	if err != nil { // a standby may not have the credentials yet
		return "", fmt.Errorf("%w; %s", err, onMaster)
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	var token string
	if lifetime == 0 {
		token, err = client.ReadToken(ctx, namespace)
	} else {
		token, err = client.MakeToken(ctx, namespace, lifetime)
	}
	switch {
	case kube.IsNotFound(err):
		return "", fmt.Errorf("%w; make it with `relevo kubernetes rbac -n %s | kubectl apply -f -`", err, namespace)
	case kube.IsForbidden(err), kube.IsUnauthorized(err):
		return "", fmt.Errorf("%w; an administrator can type `kubectl create token relevo -n %s`", err, namespace)
	case errors.As(err, new(*url.Error)):
		return "", fmt.Errorf("%w; %s", err, onMaster)
	}
	return token, err
}
