package applycmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"granary/core/api/admin"
	"granary/core/api/admin/accessapi"
	"granary/core/api/admin/bucketapi"
	"granary/core/store/identity"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/config"
	"granary/prod/internal/daemon"
	"granary/prod/internal/storage/datadir/provision"
	"granary/prod/internal/system/powercut"
	"granary/prod/textfile"
	"granary/sim/testtier"
)

// writeManifest writes a manifest, and the file "secret" beside it.
func writeManifest(t *testing.T, text string) InitialManifest {
	dir := t.TempDir()
	for name, content := range map[string]string{"init.toml": text, "secret": "hush-hush\n"} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return InitialManifest{File: filepath.Join(dir, "init.toml")}
}

func TestMistakesAreFoundWithoutNode(t *testing.T) {
	initial := provision.Content{
		Key:     identity.Key{ID: "app", Name: "initial", Secret: "password", CreateBuckets: true},
		Buckets: []string{"files"},
	}
	const key = "[keys.one]\nsecret = 'hush-hush'\n"
	for _, tt := range []struct{ text, want string }{
		{"keys.one.secret = 'hush'", "want 8 to 128"},
		{"keys.one.secret = ''", "want 8 to 128"},
		{"keys.one.secret_env = 'UNSET'", `"UNSET" is not set`},
		{"keys.one.secret_file = 'missing'", "no such file"},
		{"keys.one.id = 'other'", "require secret"},
		{key + "secret_file = 'secret'", "choose one"},
		{key + "id = 'app'", "exists with another secret"},
		{key + "id = 'initial'", "another key"},
		{key + "id = 'two'\n[keys.two]", "is the ID of keys.one"},
		{key + "[keys.two]\nid = 'one'\nsecret_file = 'secret'", "has the same ID"},
		{key + "user = 'anna'", "unknown user"},
		{key + "user = 'anna'\n[users.anna]\n[buckets.logs]\nowner = 'one'", `write "user/anna"`},
		{key + "[buckets.files]\nowner = 'one'", `owner must be "initial"`},
		{"keys.initial = { create_buckets = true, enable_object_lock = true }", "cannot be changed"},
		{"webhooks.hook.url = 'example.org'", "webhooks.hook: "},
		{"buckets.logs = { owner = 'app', notify = [{ webhook = 'hook' }] }", "unknown webhook"},
		{strings.Repeat("#", int(textfile.DocumentMax)) + "\n" + key, "the limit is 1 MiB"},
	} {
		got := fmt.Sprint(writeManifest(t, tt.text).Check(initial))
		if !strings.Contains(got, tt.want) || strings.Contains(got, "hush") {
			t.Errorf("%.100q: got %q, want %q and no secret", tt.text, got, tt.want)
		}
	}
}

func TestEverySettingCanBeFoundUndeclared(t *testing.T) {
	known := findUndeclaredSettings(bucketapi.Bucket{}, bucketManifest{})
	for field := range reflect.TypeFor[bucketManifest]().Fields() {
		if _, ok := known[field.Tag.Get("toml")]; !ok && field.Type.Kind() == reflect.Pointer {
			t.Errorf("findUndeclaredSettings lacks %s", field.Name)
		}
	}
}

// Wherever a crash or a power cut interrupts a manifest, the next start has applied all of it when it begins to serve.
func TestPowerCutsInInitialManifest(t *testing.T) {
	testtier.SkipSlow(t)
	manifest := writeManifest(t, `
keys.generated = {}
keys.laptop = { user = "anna", secret_file = "secret" }
users.anna = {}
webhooks.hook.url = "http://127.0.0.1:1/"
buckets.vault = { owner = "generated" }
`)
	root := powercut.TempDir(t)
	opts := daemon.Options{Config: config.Default(), InitManifest: manifest, Log: io.Discard}
	opts.Init = config.Init{
		Requested: true,
		KeyID:     config.InitValue{Text: "app"},
		Secret:    config.InitValue{Text: "password"},
		ApplyFile: manifest.File,
	}
	opts.Config.Data.Dir = root
	opts.Config.Node.Capacity = 100 << 20
	opts.Config.S3.Listen, opts.Config.Peers.Listen = "127.0.0.1:0", "127.0.0.1:0"
	client := &app.App{Ctx: t.Context(), GlobalFlags: app.GlobalFlags{Data: root}}

	startAndCheck := func() error {
		d, err := daemon.Start(t.Context(), opts)
		if err != nil {
			return err
		}
		return errors.Join(checkIsApplied(client, manifest.File, 3), d.StopWithShortTimeout())
	}

	// Package datadir tests the steps before the manifest, so they are not recorded here.
	var recording *powercut.Recording
	first := opts
	opts.Config.Data.Fsync, opts.Config.Metadata.Fsync = false, false // makes the later starts faster
	first.InitManifest = observedManifest{manifest, func() {
		recording = powercut.Record(t, root, "BALLAST", "LOCK", "blocks/LOCK", "blocks/blocks/*")
		recording.Promise("the next start applies the whole manifest", startAndCheck)
	}}
	d, err := daemon.Start(t.Context(), first)
	if err == nil {
		err = d.StopWithShortTimeout()
	}
	if err != nil {
		t.Fatal(err)
	}
	recording.Verify()
}

// observedManifest calls a function before it is applied.
type observedManifest struct {
	InitialManifest
	beforeApply func()
}

func (m observedManifest) Apply(ctx context.Context, api http.Handler) error {
	m.beforeApply()
	return m.InitialManifest.Apply(ctx, api)
}

// checkIsApplied checks that a store matches a manifest, and has the given number of access keys.
func checkIsApplied(a *app.App, file string, wantKeys int) error {
	p, err := planFile(a, file, planOptions{})
	if err != nil {
		return err
	}
	if i := slices.IndexFunc(p.steps, func(s applyStep) bool { return !s.isRepetition }); i >= 0 {
		return fmt.Errorf("a step is missing: %s", p.steps[i].description)
	}
	var keys []accessapi.Key
	err = app.Call(a, admin.ListKeys, nil, &keys)
	if err == nil && len(keys) != wantKeys {
		return fmt.Errorf("got the keys %v, want %d", keys, wantKeys)
	}
	return err
}

// A start applies a secret that has changed in the manifest, and an unchanged one undoes no rotation.
func TestChangedSecretInManifestIsApplied(t *testing.T) {
	manifest := writeManifest(t, `
keys.worker.secret_file = "secret"
keys.initial = { id = "app", secret = "password", create_buckets = true }
`)
	opts := daemon.Options{Config: config.Default(), InitManifest: manifest, Log: io.Discard}
	opts.Init = config.Init{
		Requested: true,
		KeyID:     config.InitValue{Text: "app"},
		Secret:    config.InitValue{Text: "password"},
		ApplyFile: manifest.File,
	}
	opts.Config.Data.Dir = t.TempDir()
	opts.Config.Node.Capacity = 100 << 20
	opts.Config.S3.Listen, opts.Config.Peers.Listen = "127.0.0.1:0", "127.0.0.1:0"
	opts.Config.Data.Fsync, opts.Config.Metadata.Fsync = false, false
	client := &app.App{Ctx: t.Context(), GlobalFlags: app.GlobalFlags{Data: opts.Config.Data.Dir}}

	// restart returns the secrets after a start, and then optionally rotates the worker's.
	restart := func(rotates bool) (secrets string) {
		t.Helper()
		d, err := daemon.Start(t.Context(), opts)
		if err != nil {
			t.Fatal(err)
		}
		var initial, worker accessapi.Key
		err = errors.Join(app.Call(client, admin.GetKeySecret.For("app"), nil, &initial),
			app.Call(client, admin.GetKeySecret.For("worker"), nil, &worker))
		if rotates {
			err = errors.Join(err, app.Call(client, admin.RotateKey.For("worker"), accessapi.RotateKeyRequest{}, nil))
		}
		if err := errors.Join(err, d.StopWithShortTimeout()); err != nil {
			t.Fatal(err)
		}
		return initial.Secret + " " + worker.Secret
	}
	restart(false)

	file := filepath.Join(filepath.Dir(manifest.File), "secret")
	if err := os.WriteFile(file, []byte("new-hush"), 0o600); err != nil {
		t.Fatal(err)
	}
	opts.Init.Requested, opts.Init.Secret.Text = false, "new-password"
	if got := restart(true); got != "new-password new-hush" {
		t.Errorf("after the change, the secrets are %s", got)
	}
	if got := restart(false); !strings.HasPrefix(got, "new-password ") || strings.Contains(got, "hush") {
		t.Errorf("after the rotation, the secrets are %s", got)
	}
}
