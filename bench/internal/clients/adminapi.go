//go:build linux

package clients

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"granary/bench/cluster"
	"granary/core/api/admin/accessapi"
	"granary/netsim/loopback"
)

// adminAPITrial generates a client from the OpenAPI document that a node serves, and manages a cluster with it.
type adminAPITrial struct{}

func (adminAPITrial) label() string { return "openapi-python-client" }

func (t adminAPITrial) run(ctx context.Context, s *testEnv) (cells []string, err error) {
	if err := s.installClient(ctx, "admin"); err != nil {
		return nil, err
	}
	addrs, err := loopback.Reserve(1)
	if err != nil {
		return nil, err
	}
	others := cluster.Options{Binary: s.binary, Folder: filepath.Join(s.runDir, t.label())}
	first := others
	first.Env = []string{"GRANARY_ADMIN_LISTEN=" + addrs[0]}
	store, err := cluster.StartFirstNode(ctx, first, 3)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, store.Close()) }()
	for range 2 {
		if err := store.AddNode(ctx, others); err != nil {
			return nil, err
		}
	}
	if err := store.WaitReady(ctx); err != nil {
		return nil, err
	}
	printed, err := store.Nodes[0].RunCommand(ctx, "token", "create", "generated", "--scope", "admin", "--json")
	if err != nil {
		return nil, err
	}
	var token accessapi.Token
	if err := json.Unmarshal([]byte(printed), &token); err != nil {
		return nil, err
	}

	bin := filepath.Join(s.cacheDir, "admin", "bin")
	cmd := exec.CommandContext(ctx, filepath.Join(bin, "python"), filepath.Join(s.sourceDir, "admin", "main.py"))
	var stderr strings.Builder
	cmd.Dir, cmd.Stderr = others.Folder, &stderr
	cmd.Env = append(os.Environ(), "PATH="+bin+":"+os.Getenv("PATH"), "GRANARY_ADMIN_URL=http://"+addrs[0],
		"GRANARY_ADMIN_TOKEN="+token.Secret)
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("%w\n%s", err, outputTail(stderr.String()))
	}
	return strings.Fields(string(out)), nil
}
