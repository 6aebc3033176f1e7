package bugreport

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"

	"relevo.dev/relevo/agent/addons/notify"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/util/durable"
)

const (
	maxSecretFile = 16 << 10
	k3sDataDir    = "/var/lib/rancher/k3s"
)

// settings holds what has to be read before any source.
type settings struct {
	config     *config.Config // without the arguments of fence.command; the defaults if configErr is set
	configErr  error          // it may quote the file
	redactor   redactor
	secretsErr error // why redactor lacks some stored secrets
}

func loadSettings(ctx context.Context, configPath, root string) settings {
	s, err := withLimit(ctx, settingsLimit, func(context.Context) (settings, error) {
		return readSettings(configPath, root), nil
	})
	if err != nil {
		err = fmt.Errorf("read %s and the files that it names: %w", configPath, err)
		return settings{config: defaultConfig(), configErr: err, redactor: newRedactor(nil), secretsErr: err}
	}
	return s
}

func readSettings(configPath, root string) settings {
	var s settings
	s.config, s.configErr = config.Load(configPath)
	if s.configErr != nil {
		s.config = defaultConfig()
	}
	secrets, err := storedSecrets(s.config, root)
	s.secretsErr = err
	s.redactor = newRedactor(append(secrets, removeArguments(&s.config.Fence)))
	return s
}

func defaultConfig() *config.Config {
	cfg, err := config.Parse(strings.NewReader("cluster: unknown\nnode: unknown\n"), "defaults")
	if err != nil {
		panic(err) // The text is constant.
	}
	return cfg
}

// removeArguments takes the arguments out of a fence command, and returns them. People also write a whole command
// line in the place of the program.
func removeArguments(fence *config.Fence) (arguments string) {
	program, arguments, hasArguments := strings.Cut(strings.Join(fence.Command, " "), " ")
	switch {
	case !hasArguments:
	case program == fence.Command[0]:
		fence.Command = []string{program, removed}
	default:
		fence.Command = []string{program + " " + removed}
	}
	return arguments
}

// storedSecrets returns the secrets that are short or chosen by people, so that no pattern is sure to find them.
func storedSecrets(cfg *config.Config, root string) ([]string, error) {
	var controlPlane config.ControlPlane
	if cfg.Candidate != nil {
		controlPlane = cfg.Candidate.ControlPlane
	}
	k3sServer := filepath.Join(cmp.Or(controlPlane.DataDir, k3sDataDir), "server")
	var errs []error
	secrets, err := notify.StoredURLs(filepath.Join(root, cfg.DataDir))
	if !errors.Is(err, fs.ErrNotExist) {
		errs = append(errs, err)
	}
	for _, path := range []string{
		cfg.Gossip.KeyFile,
		cfg.Kubernetes.API.TokenFile,
		controlPlane.API.TokenFile,
		filepath.Join(k3sServer, "token"),
		filepath.Join(k3sServer, "agent-token"),
	} {
		if path == "" {
			continue
		}
		content, err := durable.ReadBounded(filepath.Join(root, path), maxSecretFile)
		if !errors.Is(err, fs.ErrNotExist) {
			errs = append(errs, err)
		}
		secrets = append(secrets, string(content))
	}
	return secrets, errors.Join(errs...)
}

// configuration returns the parsed settings, which have no comments. Of an invalid file it returns only the position
// of each mistake, since the messages quote the file.
func (c *collector) configuration(context.Context) (string, error) {
	if c.configErr == nil {
		return c.config.YAML(), nil
	}
	errs := []error{c.configErr}
	if joined, ok := c.configErr.(interface{ Unwrap() []error }); ok {
		errs = joined.Unwrap()
	}
	var text strings.Builder
	for _, err := range errs {
		var mistake *config.Error
		if !errors.As(err, &mistake) {
			return "", err
		}
		position := *mistake
		position.Msg = removed
		fmt.Fprintln(&text, position.Error())
	}
	return text.String(), errors.New("the file is not valid, so only the positions of its mistakes are listed; `sudo relevo config check` explains them")
}
