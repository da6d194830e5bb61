package backupcmd

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"granary/prod/internal/backup/repository"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/config"
	"granary/sim/testtier"
)

// passphraseLines maps the text after GRANARY_PASSPHRASE= to the cause for which a new backup refuses it.
var passphraseLines = map[string]string{
	`Anna's nine $old "trees"`:         "",
	`'nine\old # trees'`:               "",
	` "Anna's nine old trees" `:        "",
	"nine old trees#1\n\ntext":         "",
	`'Anna's nine old trees'`:          "apostrophe",
	`'nine old trees`:                  "quote",
	`"nine" old trees`:                 "quote",
	`‘nine old trees’`:                 "quotes around",
	`nine\old\trees again`:             "backslash",
	`"nine\\old trees"`:                "backslash",
	`'nine old trees' # since January`: "comment",
	`nine old trees # since January`:   "comment",
	"the garden has\nnine old trees":   "another line",
	"'the garden has\nnine old trees'": "invisible",
	`'nine old trees '`:                "space",
	`short`:                            "at least",
}

func writeJobEnv(t *testing.T, text string) {
	if err := os.WriteFile(jobEnvFile, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

func TestNewPassphraseInJobSettings(t *testing.T) {
	a := useJobEnv(t, "")
	for line, cause := range passphraseLines {
		for _, end := range []string{"\n", "\r\n"} {
			text := strings.ReplaceAll("A=1\nGRANARY_PASSPHRASE="+line+"\nB=2\n", "\n", end)
			writeJobEnv(t, text)
			err := checkPassphraseCmd{Settings: true}.Run(a)
			if (err == nil) != (cause == "") || (err != nil && !strings.Contains(err.Error(), cause)) {
				t.Errorf("%q: got %v, want the cause %q", text, err, cause)
			}

			for _, word := range []string{"Anna's new trees", `new\trees # "1"`, "Anna's # 1"} {
				edited, _ := replacePassphrase(text, word)
				before, after := parseEnvironmentFile(text), parseEnvironmentFile(edited)
				if after[app.PassphraseEnv] != word || after[app.FormerPassphraseEnv] != before[app.PassphraseEnv] ||
					after["A"] != "1" || after["B"] != before["B"] {
					t.Errorf("%q with %q becomes %q", text, word, edited)
				}
			}
		}
	}
	if edited, ok := replacePassphrase("GRANARY_PASSPHRASE=old", `'"\\ x`); ok {
		t.Errorf("got %q for a passphrase that needs escapes", edited)
	}
}

// TestJobSeesItsSettings passes the file as the package's unit does.
func TestJobSeesItsSettings(t *testing.T) {
	a := useJobEnv(t, "")
	const text = "GRANARY_PASSPHRASE='Anna's nine old trees'\n"
	writeJobEnv(t, text)
	in, err := os.Open(jobEnvFile)
	if err != nil {
		t.Fatal(err)
	}
	defer in.Close()
	a.In, a.Env = in, []string{"GRANARY_PASSPHRASE=Annas nine old trees'"}
	d := Destination{Location: "/backup", secrets: &secrets{jobText: takeJobText(a)}}
	writeJobEnv(t, "") // the job cannot open it
	if _, err := d.readPassphrase(a, createNew); err == nil || !strings.Contains(err.Error(), "apostrophe") {
		t.Errorf("got %v, want a refusal", err)
	}
}

func TestNewPassphraseInContainer(t *testing.T) {
	a := useJobEnv(t, "")
	for _, test := range []struct{ variable, typed, cause string }{
		{"nine $old trees", "nine $old trees\n", ""},
		{"nine  trees again", "nine $old trees again\n", "Compose"},
		{"nine  trees again", "", "Compose"},
		{"nine old trees\r", "nine old trees\n", "carriage return"},
	} {
		a.In = strings.NewReader(test.typed)
		a.Env = []string{config.ImageVariable + "=1"}
		_, err := readNewPassphrase(a, findPassphrase(test.variable, ""), true)
		if (err == nil) != (test.cause == "") || (err != nil && !strings.Contains(err.Error(), test.cause)) {
			t.Errorf("%q: got %v", test, err)
		}
	}
}

// TestChangePassphraseOfJob has two disks that take turns, with a passphrase that systemd has changed.
func TestChangePassphraseOfJob(t *testing.T) {
	testtier.SkipSlow(t)
	const own = "Anna's nine old trees"
	disk := filepath.Join(t.TempDir(), "disk")
	a := useJobEnv(t, disk)
	a.Out = io.Discard
	before := destinationVariable + "=" + disk + "\nGRANARY_PASSPHRASE='" + own + "'\n"
	writeJobEnv(t, before)
	run := func(command interface{ Run(*app.App) error }, want error) {
		t.Helper()
		a.In = strings.NewReader(own + "\n")
		if err := command.Run(a); !errors.Is(err, want) {
			t.Fatalf("%T: got %v, want %v", command, err, want)
		}
	}

	for i := range 2 {
		repo, err := repository.Create(a.Ctx, repository.Options{
			Destination: repository.Destination{Location: disk},
			Passphrase:  "Annas nine old trees'",
		})
		if err != nil {
			t.Fatal(err)
		}
		run(changePassphraseCmd{}, repository.ErrLocked)
		repo.Close()
		run(checkPassphraseCmd{}, repository.ErrPassphrase)
		run(changePassphraseCmd{}, nil)
		if i == 0 { // as after an interruption before the last step
			writeJobEnv(t, before)
			run(changePassphraseCmd{}, nil)
		}
		run(checkPassphraseCmd{}, nil)

		job := Destination{Location: disk, secrets: new(secrets)}
		err = job.withRepository(a, readWrite, func(*repository.Repository) error { return nil })
		if err := errors.Join(err, os.RemoveAll(disk)); err != nil || job.secrets.hasFlaw {
			t.Fatalf("disk %d: the job gets %v, and has %+v", i, err, job.secrets)
		}
	}
}

// TestDiskMissesTwoChanges has a disk that was away while the job's passphrase was changed twice.
func TestDiskMissesTwoChanges(t *testing.T) {
	testtier.SkipSlow(t)
	disk := filepath.Join(t.TempDir(), "disk")
	a := useJobEnv(t, disk)
	a.Out = io.Discard
	repo, err := repository.Create(a.Ctx, repository.Options{
		Destination: repository.Destination{Location: disk},
		Passphrase:  "the first words",
	})
	if err != nil {
		t.Fatal(err)
	}
	repo.Close()
	text := destinationVariable + "=" + disk + "\nGRANARY_PASSPHRASE=the first words\n"
	for _, word := range []string{"the second words", "the third words"} {
		text, _ = replacePassphrase(text, word)
	}
	writeJobEnv(t, text)

	open := func() error {
		job := Destination{Location: disk}
		return job.withRepository(a, readOnly, func(*repository.Repository) error { return nil })
	}
	if err := open(); err == nil || !strings.Contains(err.Error(), "change-passphrase") {
		t.Errorf("got %v, want the advice to repeat the change", err)
	}
	a.In = strings.NewReader("the third words\n")
	if err := errors.Join(changePassphraseCmd{}.Run(a), open()); err != nil {
		t.Error(err)
	}
}
