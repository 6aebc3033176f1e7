package command

import (
	"crypto/ecdh"
	"crypto/rand"
	"crypto/sha256"
	"encoding/pem"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/cmd/relevo/cli"
)

func newAppCACommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use: "ca", Short: "Print the CA that browsers need for the applications", Args: cobra.NoArgs,
		Long: "Print the certificate of the CA that vouches for the applications and the web UI. Copy it to\n" +
			"each device, and trust it for websites. It is limited to .local names and private addresses.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			if a.Context != "" {
				return errors.New("only a server prints the CA: type `sudo relevo app ca` there, or download it from the web UI")
			}
			// Only a voter can derive the CA, and it sends that with each certificate. So a key is signed, and discarded.
			key, err := ecdh.P256().GenerateKey(rand.Reader)
			if err != nil {
				return err
			}
			signed, err := a.Client().PageCertificate(cmd.Context(), api.PageKey{PublicKey: key.PublicKey().Bytes()})
			if err != nil {
				return err
			}
			if len(signed.Chain) != 2 {
				return errors.New("the agent has sent no CA: `relevo status` shows whether the voters answer")
			}
			ca := signed.Chain[1]
			fmt.Fprintf(a.Stderr, "SHA-256: % X\n", sha256.Sum256(ca))
			return pem.Encode(a.Stdout, &pem.Block{Type: "CERTIFICATE", Bytes: ca})
		},
	}
}

// showTrustAdvice tells how a client comes to trust an application that has a certificate.
func showTrustAdvice(p *cli.Printer, x api.App) {
	switch {
	case x.URL == "" || x.Settings == nil || x.Settings.Plain == nil || *x.Settings.Plain:
	case x.ByAddress != "": // No Ingress has one, so this is a broker.
		p.Text("Its clients need TLS and the cluster's CA, which `sudo relevo app ca >relevo.crt` saves. For devices without TLS, update it with --plain.")
	default:
		p.Text("A browser warns until it trusts the cluster's CA. `sudo relevo app ca >relevo.crt` saves that, and the web UI offers it.")
	}
}

// joinURLs returns the addresses of an application as text. Behind an Ingress it has none by number.
func joinURLs(byName, byAddress string) string {
	if byAddress == "" {
		return byName
	}
	return byName + ", or " + byAddress
}
