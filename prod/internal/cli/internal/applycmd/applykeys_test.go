package applycmd

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"granary/core/api/admin"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/config"
	"granary/prod/internal/daemon"
)

func TestApplyDoesNotReviveDeletedKey(t *testing.T) {
	c := config.Default()
	c.Data.Dir, c.S3.Listen = t.TempDir(), "127.0.0.1:0"
	d, err := daemon.Start(t.Context(), daemon.Options{Config: c, Dev: true, Log: io.Discard})
	if err != nil {
		t.Fatal(err)
	}
	defer d.StopWithShortTimeout()

	a := &app.App{Ctx: t.Context()}
	a.Data, a.Out = c.Data.Dir, io.Discard
	apply := Apply{File: filepath.Join(t.TempDir(), "f.toml"), Yes: true}
	err = errors.Join(os.WriteFile(apply.File, []byte("keys.worker.secret = 'a-secret-that-has-leaked'"), 0o600),
		apply.Run(a), app.Call(a, admin.DeleteKey.For("worker"), nil, nil))
	if err != nil {
		t.Fatal(err)
	}

	if err := apply.Run(a); !strings.Contains(fmt.Sprint(err), "key import worker --reuse-name") {
		t.Errorf("apply after the deletion: %v", err)
	}
	if app.Call(a, admin.GetKey.For("worker"), nil, nil) == nil {
		t.Error("the key exists again")
	}

	applyText := func(text string) error {
		return errors.Join(os.WriteFile(apply.File, []byte(text), 0o600), apply.Run(a))
	}
	const owners = "[keys.anna]\n[keys.ben]\n[buckets.photos]\nowner = "
	if err := applyText(owners + "'anna'"); err != nil {
		t.Fatal(err)
	}
	for text, want := range map[string]string{
		owners + "'ben'":               "run granary bucket transfer photos --owner ben",
		"keys.app.secret = 'password'": "--allow-short-secret",
		fmt.Sprintf("keys.app = {id = 'GK%024d', secret = '%040d'}", 1, 1): "may have been revoked",
	} {
		if err := applyText(text); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: %v, want %q", text, err, want)
		}
	}
	apply.AllowShortSecret = true
	if err := applyText("keys.app.secret = 'password'"); err != nil {
		t.Error(err)
	}
	if err := applyText("keys.app.secret = 'another-password'"); !strings.Contains(fmt.Sprint(err), "key rotate") {
		t.Errorf("apply with a changed secret: %v", err)
	}
}
