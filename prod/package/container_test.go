package main

import (
	"bytes"
	"errors"
	"io"
	"net"
	"os"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"granary/prod/internal/config"
)

// service is a service of Compose.
type service struct {
	Environment map[string]string
	Ports       []string
	Volumes     []string
	Restart     string
}

// readServices returns the services of a compose file, after checking what all of them have in common: valid settings,
// a persistent volume, a start after a reboot, and S3 and the console at the loopback URLs that they announce.
func readServices(t *testing.T, path string) map[string]*config.Loaded {
	t.Helper()
	var compose struct {
		Services map[string]service
		Volumes  map[string]any
	}
	documents(t, path, func(d *yaml.Decoder) error { return d.Decode(&compose) })

	settings := map[string]*config.Loaded{}
	for name, s := range compose.Services {
		c := settingsOf(t, s.Environment)
		settings[name] = c

		publish := func(url, listen string) string {
			return strings.TrimPrefix(url, "http://") + strings.TrimPrefix(listen, "0.0.0.0")
		}
		want := []string{publish(c.Admin.S3URL, c.S3.Listen), publish(c.Admin.URL, c.Admin.Listen)}
		isExposed := func(port string) bool { return !strings.HasPrefix(port, "127.0.0.1:") }
		if !slices.Equal(s.Ports, want) || slices.ContainsFunc(s.Ports, isExposed) {
			t.Errorf("%s publishes %v, want %v on loopback", name, s.Ports, want)
		}

		volume, isData := strings.CutSuffix(strings.Join(s.Volumes, ","), ":/data")
		if _, isNamed := compose.Volumes[volume]; !isData || !isNamed {
			t.Errorf("%s keeps its data in %v", name, s.Volumes)
		}
		if s.Restart != "unless-stopped" {
			t.Errorf("%s has the restart policy %q, and would stay down after a reboot", name, s.Restart)
		}
	}
	return settings
}

func TestComposeSingleNode(t *testing.T) {
	c := readServices(t, "container/compose.yaml")["granary"]
	if !c.Init.Requested || c.Init.Secret.Text != "${GRANARY_INIT_SECRET:-}" {
		t.Errorf("got %+v, want a store without a default secret", c.Init)
	}
}

func TestComposeCluster(t *testing.T) {
	nodes := readServices(t, "container/compose-cluster.yaml")
	if len(nodes) != 3 {
		t.Errorf("%d nodes, want 3", len(nodes))
	}
	for name, c := range nodes {
		if c.Peers.Advertise != net.JoinHostPort(name, config.PeersPort) || c.Node.Zone != name {
			t.Errorf("%s is reached at %s, in zone %s", name, c.Peers.Advertise, c.Node.Zone)
		}
	}
}

// documents calls read for each document of a file, until it returns io.EOF.
func documents(t *testing.T, path string, read func(*yaml.Decoder) error) {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	d := yaml.NewDecoder(bytes.NewReader(text))
	for err == nil {
		err = read(d)
	}
	if !errors.Is(err, io.EOF) {
		t.Fatalf("%s: %v", path, err)
	}
}

// settingsOf returns the configuration by an environment, all of which must be settings.
func settingsOf(t *testing.T, env map[string]string) *config.Loaded {
	t.Helper()
	var list []string
	for name, value := range env {
		list = append(list, name+"="+value)
	}
	c, err := config.Load(config.Sources{Env: list})
	if err != nil {
		t.Fatal(err)
	}
	if len(c.Ignored) > 0 {
		t.Error(c.Ignored)
	}
	return c
}
