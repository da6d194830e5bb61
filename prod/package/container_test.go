package main

import (
	"bytes"
	"errors"
	"io"
	"net"
	"os"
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
}

// TestCompose checks that the nodes in compose.yaml have valid settings, persistent volumes, and listen at
// the published port.
func TestCompose(t *testing.T) {
	var compose struct {
		Services map[string]service
		Volumes  map[string]any
	}
	documents(t, "container/compose.yaml", func(d *yaml.Decoder) error { return d.Decode(&compose) })
	if len(compose.Services) != 3 {
		t.Errorf("%d nodes, want 3", len(compose.Services))
	}
	for name, s := range compose.Services {
		c := settingsOf(t, s.Environment)
		if c.Peers.Advertise != net.JoinHostPort(name, config.PeersPort) || c.Node.Zone != name {
			t.Errorf("%s is reached at %s, in zone %s", name, c.Peers.Advertise, c.Node.Zone)
		}
		_, port, _ := net.SplitHostPort(c.S3.Listen)
		if len(s.Ports) != 1 || !strings.HasPrefix(s.Ports[0], "127.0.0.1:") ||
			!strings.HasSuffix(s.Ports[0], ":"+port) {
			t.Errorf("%s publishes %v, and S3 is at %s", name, s.Ports, c.S3.Listen)
		}
		if _, ok := compose.Volumes[name]; !ok || len(s.Volumes) != 1 || s.Volumes[0] != name+":/data" {
			t.Errorf("%s keeps its data in %v", name, s.Volumes)
		}
	}
}

// object is what kubernetes.yaml has in it, as far as this test looks.
type object struct {
	Kind     string
	Metadata struct{ Name string }
	Spec     struct {
		ServiceName string `yaml:"serviceName"`
		Template    struct {
			Spec struct {
				Containers []struct {
					Env []struct{ Name, Value string }
				}
			}
		}
	}
}

// TestKubernetes checks that the nodes in kubernetes.yaml have valid settings and a Service that resolves
// their names.
func TestKubernetes(t *testing.T) {
	names, nodes := map[string]bool{}, object{}
	documents(t, "container/kubernetes.yaml", func(d *yaml.Decoder) error {
		var o object
		err := d.Decode(&o)
		names[o.Kind+" "+o.Metadata.Name] = true
		if o.Kind == "StatefulSet" {
			nodes = o
		}
		return err
	})
	if !names["Service "+nodes.Spec.ServiceName] {
		t.Errorf("no service %q among %v", nodes.Spec.ServiceName, names)
	}
	env := map[string]string{}
	for _, c := range nodes.Spec.Template.Spec.Containers {
		for _, v := range c.Env {
			env[v.Name] = strings.ReplaceAll(v.Value, "$(GRANARY_NODE_NAME)", "granary-0")
		}
	}
	c := settingsOf(t, env)
	if want := "granary-0." + nodes.Spec.ServiceName + ":" + config.PeersPort; c.Peers.Advertise != want {
		t.Errorf("the first node is reached at %q, want %q", c.Peers.Advertise, want)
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
