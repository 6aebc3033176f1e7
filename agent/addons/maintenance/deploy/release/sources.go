package release

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"net/url"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/net/http/httpproxy"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/util/wait"
)

// Where k3s's installer looks.
const (
	Downloads = "https://github.com/k3s-io/k3s/releases/download"
	channels  = "https://update.k3s.io/v1-release/channels"
)

// IsURL reports whether a place is on the web, and no directory.
func IsURL(place string) bool {
	scheme, _, found := strings.Cut(strings.ToLower(place), "://")
	return found && (scheme == "http" || scheme == "https")
}

// Find returns a release. wanted is a version or a channel; "" = the stable one, or the newest in a directory.
func Find(ctx context.Context, s api.K3sSource, wanted string) (src Source, version string, err error) {
	if s.From != "" && !IsURL(s.From) {
		return findInFolder(s.From, wanted)
	}
	proxy := (&httpproxy.Config{HTTPProxy: s.Proxy, HTTPSProxy: s.Proxy, NoProxy: s.NoProxy}).ProxyFunc()
	w := webSource{transport: &http.Transport{Proxy: func(r *http.Request) (*url.URL, error) { return proxy(r.URL) }, DisableKeepAlives: true, DisableCompression: true,
		DialContext: (&net.Dialer{Timeout: 15 * time.Second}).DialContext, TLSHandshakeTimeout: 30 * time.Second, ResponseHeaderTimeout: stallLimit}}
	if version = Version(wanted); version == "" {
		if version, err = w.resolve(ctx, cmp.Or(s.Channels, channels), wanted); err != nil {
			return nil, "", err
		}
	}
	w.base = strings.TrimSuffix(cmp.Or(s.From, Downloads), "/") + "/" + strings.ReplaceAll(version, "+", "%2B")
	return w, version, nil
}

type webSource struct {
	transport http.RoundTripper
	base      string
}

func (w webSource) String() string { return redacted(w.base) }

// redacted returns a URL without its password.
func redacted(address string) string {
	if u, err := url.Parse(address); err == nil {
		return strings.ReplaceAll(u.Redacted(), "%2B", "+")
	}
	return "that URL"
}

func (w webSource) get(ctx context.Context, address string, offset int64, follow func(*http.Request) bool) (*http.Response, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, address, nil)
	if err != nil {
		return nil, wait.Permanent(errors.Unwrap(err))
	}
	if offset > 0 {
		req.Header.Set("Range", fmt.Sprintf("bytes=%d-", offset))
	}
	client := http.Client{Transport: w.transport, CheckRedirect: func(next *http.Request, before []*http.Request) error {
		switch {
		case before[len(before)-1].URL.Scheme == "https" && next.URL.Scheme != "https": // nobody signs the sums
			return wait.Permanent(fmt.Errorf("it redirects to %s without TLS, where anybody could change the files", next.URL.Host))
		case len(before) > 10:
			return wait.Permanent(errors.New("it redirects in a circle"))
		case !follow(next):
			return http.ErrUseLastResponse
		}
		return nil
	}}
	resp, err := client.Do(req)
	if err != nil {
		err = fmt.Errorf("%w; check the network and https_proxy; hosts without internet take the files with --from", errors.Unwrap(err))
	}
	return resp, err
}

// resolve returns the version of a channel, which its server names in a redirection.
func (w webSource) resolve(ctx context.Context, server, channel string) (string, error) {
	channel = strings.ToLower(cmp.Or(strings.TrimSpace(channel), "stable"))
	if channel[0] >= '0' && channel[0] <= '9' {
		channel = "v" + channel
	}
	resp, err := w.get(ctx, strings.TrimSuffix(server, "/")+"/"+url.PathEscape(channel), 0, func(next *http.Request) bool { return Version(path.Base(next.URL.Path)) == "" })
	if err != nil {
		return "", fmt.Errorf("ask %s for the channel %.40q: %w", redacted(server), channel, err)
	}
	resp.Body.Close()
	if to, err := resp.Location(); err == nil && Version(path.Base(to.Path)) != "" {
		return Version(path.Base(to.Path)), nil
	}
	return "", fmt.Errorf("%s names no version for the channel %.40q (%s): use stable, latest, a minor version such as v1.36, or a whole one such as v1.36.3+k3s1", redacted(server), channel, resp.Status)
}

func (w webSource) Open(ctx context.Context, name string, offset int64) (File, error) {
	resp, err := w.get(ctx, w.base+"/"+name, offset, func(*http.Request) bool { return true })
	if err != nil {
		return File{}, err
	}
	code := resp.StatusCode
	switch {
	case code == http.StatusOK:
		return File{resp.Body, 0, max(0, resp.ContentLength)}, nil
	case code == http.StatusPartialContent && strings.HasPrefix(resp.Header.Get("Content-Range"), fmt.Sprintf("bytes %d-", offset)):
		return File{resp.Body, offset, offset + max(0, resp.ContentLength)}, nil
	}
	resp.Body.Close()
	switch err = errors.New("it answers " + resp.Status); {
	case offset > 0 && (code == http.StatusPartialContent || code == http.StatusRequestedRangeNotSatisfiable):
		return w.Open(ctx, name, 0)
	case code == http.StatusNotFound:
		err = fs.ErrNotExist
	case code < 500 && code != http.StatusTooManyRequests:
		err = wait.Permanent(err)
	}
	return File{}, err
}

// Folder has a release in a directory of this host.
type Folder string

func (f Folder) String() string { return string(f) }

// Open finds a file in any letter case, as a FAT stick may show it.
func (f Folder) Open(_ context.Context, name string, offset int64) (File, error) {
	entries, err := os.ReadDir(string(f))
	if err != nil {
		return File{}, wait.Permanent(err)
	}
	i := slices.IndexFunc(entries, func(e fs.DirEntry) bool { return strings.EqualFold(e.Name(), name) })
	if i < 0 {
		return File{}, fs.ErrNotExist
	}
	path := filepath.Join(string(f), entries[i].Name())
	info, err := os.Stat(path)
	if err != nil || !info.Mode().IsRegular() {
		return File{}, wait.Permanent(cmp.Or(err, fs.ErrNotExist))
	}
	file, err := os.Open(path)
	if err != nil {
		return File{}, wait.Permanent(err)
	}
	if offset > info.Size() {
		offset = 0
	}
	return File{struct {
		io.Reader
		io.Closer
	}{io.NewSectionReader(file, offset, info.Size()-offset), file}, offset, info.Size()}, nil
}

// findInFolder finds a release in a subdirectory that is named as its version, or in the directory itself.
func findInFolder(folder, wanted string) (Source, string, error) {
	if _, err := os.ReadDir(folder); err != nil {
		return nil, "", fmt.Errorf("%w: check the name, and with `findmnt` that the stick is mounted on this host", err)
	}
	names, own := Versions(folder), Version(filepath.Base(folder))
	fits := func(version string) bool {
		minor := "v" + strings.TrimPrefix(strings.ToLower(wanted), "v") + "."
		return slices.Contains([]string{"", "stable", "latest"}, strings.ToLower(wanted)) || version == Version(wanted) || strings.HasPrefix(version, minor)
	}
	for _, name := range slices.Backward(names) {
		if fits(Version(name)) {
			return Folder(filepath.Join(folder, name)), Version(name), nil
		}
	}
	switch {
	case own != "" && fits(own):
		return Folder(folder), own, nil
	case own != "" || len(names) > 0:
		return nil, "", fmt.Errorf("%s has k3s %s, and not %s: `relevo deploy k3s --download-to FOLDER --version %[3]s` gets that", folder, cmp.Or(strings.Join(names, " and "), own), wanted)
	case Version(wanted) != "":
		return Folder(folder), Version(wanted), nil
	}
	return nil, "", fmt.Errorf("%s has no folder that is named as a version of k3s: fill it with `relevo deploy k3s --download-to FOLDER`; or, if the files of a release lie in it, name that with --version", folder)
}

// Board has a release in the store of a member, which the agent of this host asks.
type Board struct {
	Agent interface {
		Stream(ctx context.Context, path string, q url.Values, body io.Reader) (io.ReadCloser, error)
	}
	Node, Version string
}

func (b Board) String() string { return b.Node }

// Open implements [Source].
func (b Board) Open(ctx context.Context, name string, offset int64) (File, error) {
	q := url.Values{api.ParamNode: {b.Node}, api.ParamVersion: {b.Version}, api.ParamFile: {name}, api.ParamOffset: {strconv.FormatInt(offset, 10)}}
	answer, err := b.Agent.Stream(ctx, api.PathDeployFile, q, nil)
	if err != nil {
		return File{}, err
	}
	var head [8]byte
	_, err = io.ReadFull(answer, head[:])
	size := int64(binary.BigEndian.Uint64(head[:]))
	if err != nil || size < 0 {
		answer.Close()
		return File{}, cmp.Or(err, fs.ErrNotExist)
	}
	if offset > size {
		offset = 0
	}
	return File{answer, offset, size}, nil
}

// Give answers a [Board] from the store in a data directory.
func Give(ctx context.Context, out io.Writer, dataDir string, q url.Values) error {
	version, name := q.Get(api.ParamVersion), q.Get(api.ParamFile)
	offset, err := strconv.ParseUint(q.Get(api.ParamOffset), 10, 62)
	if err != nil || !IsVersion(version) || !IsFile(name) {
		return errors.New("the request names no file of a release")
	}
	f, err := Folder(filepath.Join(Store(dataDir), version)).Open(ctx, name, int64(offset))
	if errors.Is(err, fs.ErrNotExist) {
		f, err = File{ReadCloser: http.NoBody, Size: -1}, nil
	}
	if err != nil {
		return err
	}
	defer f.Close()
	if _, err := out.Write(binary.BigEndian.AppendUint64(nil, uint64(f.Size))); err != nil {
		return err
	}
	_, err = io.Copy(out, f)
	return err
}
