package repository

import (
	"context"
	"errors"
	"io"
	"testing"
	"time"

	"github.com/kopia/kopia/repo/blob"
	"github.com/kopia/kopia/repo/format"

	"granary/sim/testtier"
)

// dyingBackend counts a step before and after each change, and fails from the last of its steps on.
type dyingBackend struct {
	backend
	steps int
}

func (b *dyingBackend) change(apply func() error) error {
	b.steps -= 2
	if b.steps < -1 {
		return errInjected
	}
	err := apply()
	if b.steps < 0 {
		return errInjected
	}
	return err
}

func (b *dyingBackend) write(ctx context.Context, id blob.ID, size int64, open func() io.Reader) error {
	return b.change(func() error { return b.backend.write(ctx, id, size, open) })
}

func (b *dyingBackend) remove(ctx context.Context, id blob.ID) error {
	return b.change(func() error { return b.backend.remove(ctx, id) })
}

func TestInterruptedChangeOfPassphrase(t *testing.T) {
	testtier.SkipSlow(t)
	const changed, stepsOfThreeFiles = "battery staple", 6
	history := []files{{"b/a": "1"}}
	for steps := range stepsOfThreeFiles + 1 {
		o := initDirectory(t)
		r := must(Open(ctx, o))
		must(backUp(r, history[0], Outcome{Complete: true}))

		// The kopia program reads and writes the keys like this, with kopia.blobcfg and without the copy.
		openAsKopia := func(word string) (*format.Manager, error) {
			return format.NewManager(ctx, r.storage, "", time.Hour, word, time.Now)
		}
		header := must(format.ParseKopiaRepositoryJSON(r.keysData))
		key := must(header.DeriveFormatEncryptionKeyFromPassword(passphrase))
		check(t, header.WriteBlobCfgBlob(ctx, r.storage, format.BlobStorageConfiguration{}, key))

		r.storage.backend = &dyingBackend{r.storage.backend, steps}
		err := r.ChangePassphrase(ctx, changed)
		if (err == nil) != (steps == stepsOfThreeFiles) {
			t.Fatalf("after %d steps: %v", steps, err)
		}
		r.storage.sizes.Clear()
		if errorOf(openAsKopia(passphrase)) != nil {
			check(t, errorOf(openAsKopia(changed)))
		}
		check(t, r.Close())

		// A nightly run, and then the repetition, use the old passphrase for as long as that works.
		open := func() *Repository {
			r, err := Open(ctx, o)
			if errors.Is(err, ErrPassphrase) {
				return must(Open(ctx, Options{Destination: o.Destination, Passphrase: changed}))
			}
			return must(r, err)
		}
		r = open()
		check(t, errors.Join(errorOf(backUp(r, history[0], Outcome{Complete: true})), r.Close()))
		r = open()
		check(t, r.ChangePassphrase(ctx, changed))
		check(t, errors.Join(errorOf(openAsKopia(changed)), r.Close()))

		wantError(t, errorOf(Open(ctx, o)), ErrPassphrase)
		r = open()
		check(t, errors.Join(verifyAll(r, append(history, history[0]), requiredRuns{1, 2}), r.Close()))
	}
}

// TestRunOutlastsChangeOfPassphrase has a run on another machine, which no lock excludes.
func TestRunOutlastsChangeOfPassphrase(t *testing.T) {
	testtier.SkipSlow(t)
	m, f := newMemory(), files{"b/a": "1"}
	running := m.open()
	check(t, m.open().ChangePassphrase(ctx, "new"))
	must(backUp(running, f, Outcome{Complete: true}))
	wantError(t, errorOf(m.connect(false)), ErrPassphrase)
	r := must(openRepository(ctx, m, Options{Passphrase: "new"}, false, time.Now))
	check(t, verifyAll(r, []files{f}, requiredRuns{1}))
}

func TestGarbledKeysDoNotReplaceTheirCopy(t *testing.T) {
	testtier.SkipSlow(t)
	m := newMemory()
	r := m.open()
	m.hook = func(op string, id blob.ID) error {
		if op == "size" && id == keysBlob {
			m.flip(id, 0)
		}
		return nil
	}
	wantError(t, r.ChangePassphrase(ctx, "new"), ErrDamaged)
	m.hook = noFaults
	check(t, errorOf(m.connect(false)))
}

// A caller tries its next passphrase only after ErrPassphrase, so damage to one copy of the keys must not hide that.
func TestWrongPassphraseBesideDamagedKeys(t *testing.T) {
	for _, id := range []blob.ID{keysBlob, keysCopyBlob} {
		m := newMemory()
		m.open()
		m.flip(id, 0)
		_, err := openRepository(ctx, m, Options{Passphrase: "another"}, false, time.Now)
		wantError(t, err, ErrPassphrase)
	}
}
