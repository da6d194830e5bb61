package main

import (
	"bytes"
	"errors"
	"io"
	"net"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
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

// The image from a checkout differs from that of a release only in the origin of its binary.
func TestDockerfilesAgree(t *testing.T) {
	const fromSource, forRelease = "../../Dockerfile", "container/Dockerfile"
	ignored := regexp.MustCompile(`(?m)^(#.*|ARG TARGETARCH|COPY .* /usr/bin/granary)\n`)
	lastStages := func(path string) string {
		return ignored.ReplaceAllString(findInFile(t, path, `(?s)(FROM scratch.*)`), "")
	}
	if diff := cmp.Diff(lastStages(forRelease), lastStages(fromSource)); diff != "" {
		t.Errorf("the images differ (-release +source):\n%s", diff)
	}

	// No check pulls the public builder image, so none would notice that it has become too old.
	got := findInFile(t, fromSource, `BUILDER_IMAGE=golang:(.*)`)
	if want := findInFile(t, "../../go.mod", `\ngo (\d+\.\d+)`); got != want {
		t.Errorf("the builder image has Go %s, but go.mod needs %s", got, want)
	}
}

// findInFile returns the first group of a pattern's first match in a file.
func findInFile(t *testing.T, path, pattern string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	match := regexp.MustCompile(pattern).FindSubmatch(text)
	if match == nil {
		t.Fatalf("%s does not match %s", path, pattern)
	}
	return string(match[1])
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
