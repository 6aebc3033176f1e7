package command

import (
	"cmp"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"net/url"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"relevo.dev/relevo/agent/addons/web"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/cmd/relevo/cli"
)

// longestCookie is how long browsers keep one.
const longestCookie = 400 * 24 * time.Hour

func newWebLoginCommand(a *cli.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "login [NAME]",
		Short: "Print a one-time login link and QR code for the web UI",
		Long: "Print a link and a QR code that work once, for ten minutes. The browser that opens it\n" +
			"gets a credential called NAME; see `relevo access list` and `relevo access revoke`.",
		Args: cobra.MaximumNArgs(1),
	}
	ttl := cli.Days(90 * 24 * time.Hour)
	role := cmd.Flags().String("role", string(api.Viewer), "viewer, operator or admin")
	cmd.Flags().Var(&ttl, "ttl", "how long the browser stays logged in: 12h, 30d, 1y")
	at := cmd.Flags().String("at", "", "`host` or URL by which the browser reaches this host (default: its address)")
	cmd.RunE = a.Changing(cmd, func(cmd *cobra.Command, args []string) (cli.Result, error) {
		ctx, name := cmd.Context(), "web-"+rand.Text()[:4]
		if len(args) > 0 {
			name = args[0]
		}
		if time.Duration(ttl) > longestCookie {
			return cli.Result{}, errors.New("browsers forget a login after 400 days: choose a shorter --ttl, such as 1y")
		}
		if a.Context != "" {
			return cli.Result{}, errors.New("a login is made on the host that has the web UI: type `sudo relevo web login` there")
		}
		listens, err := webAddress()
		if err != nil {
			return cli.Result{}, err
		}
		c := a.Client()
		p, err := c.Page(ctx)
		if err != nil {
			return cli.Result{}, err
		}
		r := api.AccessRequest{Name: strings.ToLower(name), Role: api.AccessRole(strings.ToLower(*role)), Seconds: int64(time.Duration(ttl) / time.Second)}
		site, err := web.Visit(ctx, listens, p.Hosts)
		if err != nil {
			return cli.Result{}, fmt.Errorf("open the web UI at %s: %w; `journalctl -u relevo-web -n 20` shows why", listens, err)
		}
		link, err := pageURL(cmp.Or(*at, site.Host), listens.Port())
		if err != nil {
			return cli.Result{}, err
		}
		if s, err := c.Status(ctx); err == nil && s.VIP != nil && !s.VIP.Held && strings.HasPrefix(s.VIP.Address, link.Hostname()+"/") {
			return cli.Result{}, fmt.Errorf("a link works at the host that printed it, and the virtual IP leads to the master: type this on %s", cmp.Or(s.VIP.Holder, "the master"))
		}
		login, err := c.Login(ctx, r)
		if err != nil {
			return cli.Result{}, err
		}
		link.Fragment = "login=" + login.Code // browsers send no fragment, so no log and no preview gets the code
		result := cli.Result{Changed: true, Details: map[string]string{"name": r.Name, "link": link.String()}}
		if a.ForScript() {
			return result, nil
		}
		code, err := web.QR(link.String())
		if err != nil {
			return cli.Result{}, err
		}
		if login.Provisional {
			ttl = min(ttl, cli.Days(api.ProvisionalLasts))
			fmt.Fprintln(a.Stdout, "There is no quorum, so this login works only at this host, and ends when its agent restarts. Make a lasting one later.")
		}
		fmt.Fprintf(a.Stdout, "%s\n  %s\n\nThe link works once, for ten minutes. It logs a browser in as %s (%s) for %s.\n", drawQR(code, a.OnTerminal()), link, r.Name, r.Role, cli.Duration(time.Duration(ttl)))
		const half = 3 * 16
		fmt.Fprintf(a.Stdout, "A browser warns until it has the CA, which the web UI offers. Compare the SHA-256:\n\n  web UI    %s\n            %s\n  its CA    %s\n            %s\n",
			site.Certificate[:half-1], site.Certificate[half:], site.CA[:half-1], site.CA[half:])
		return result, nil
	})
	return cmd
}

// webAddress returns where the page of this board listens.
func webAddress() (netip.AddrPort, error) {
	text, err := os.ReadFile(webAddressFile)
	if errors.Is(err, fs.ErrNotExist) {
		return netip.AddrPort{}, errors.New("the web UI does not run on this host: install the package relevo-web on a server, which `relevo members` shows, or see why it stopped with `systemctl status relevo-web`")
	}
	if err != nil {
		return netip.AddrPort{}, cli.AsRoot(fmt.Errorf("find the web UI: %w", err))
	}
	return netip.ParseAddrPort(string(text))
}

// pageURL completes what a person calls the page. A host without a port gets the page's own.
func pageURL(at string, port uint16) (*url.URL, error) {
	text := strings.TrimSpace(at)
	if !strings.Contains(text, "://") {
		if _, _, err := net.SplitHostPort(text); err != nil {
			text = net.JoinHostPort(strings.Trim(text, "[]/"), strconv.Itoa(int(port)))
		}
		text = "https://" + text
	}
	u, err := url.Parse(text)
	if err != nil || u.Hostname() == "" || u.Scheme != "https" && u.Scheme != "http" {
		return nil, fmt.Errorf("--at %q is no host and no URL: write for instance pi1.local or https://relevo.example.org", at)
	}
	if u.Scheme == "http" && u.Hostname() != "localhost" && !net.ParseIP(u.Hostname()).IsLoopback() {
		return nil, fmt.Errorf("--at %q is not encrypted, and browsers keep no session there: write https://", at)
	}
	u.Path = strings.TrimSuffix(u.Path, "/") + "/"
	return u, nil
}

// drawQR draws the light squares of a code, two rows a line. On a terminal it sets the colours, since the
// background may be light.
func drawQR(rows [][]bool, terminal bool) string {
	blocks := map[[2]bool]string{{false, false}: "█", {false, true}: "▀", {true, false}: "▄", {true, true}: " "}
	var b strings.Builder
	for y := 0; y < len(rows); y += 2 {
		line := ""
		for x, dark := range rows[y] {
			line += blocks[[2]bool{dark, y+1 < len(rows) && rows[y+1][x]}]
		}
		if terminal {
			line = "\x1b[97;40m" + line + "\x1b[0m"
		}
		b.WriteString("  " + line + "\n")
	}
	return b.String()
}
