package backupcmd

import (
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"granary/core/api/admin/statusapi"
	"granary/core/service/diagnosis"
	"granary/prod/internal/backup"
	"granary/prod/internal/backup/repository"
	"granary/prod/internal/cli/internal/app"
	"granary/sim/testtier"
)

// useJobEnv gives the nightly job a destination and secrets, and returns a command that has none of its own.
func useJobEnv(t *testing.T, destination string, lines ...string) *app.App {
	original := jobEnvFile
	t.Cleanup(func() { jobEnvFile = original })
	jobEnvFile = filepath.Join(t.TempDir(), "backup.env")
	lines = append(lines, destinationVariable+"="+destination, "GRANARY_PASSPHRASE='that of the job'",
		"GRANARY_BACKUP_KEY=job", "GRANARY_BACKUP_SECRET=secret")
	if err := os.WriteFile(jobEnvFile, []byte(strings.Join(lines, "\n")), 0o600); err != nil {
		t.Fatal(err)
	}
	return &app.App{Ctx: t.Context(), Invocation: app.Invocation{In: strings.NewReader(""), Err: io.Discard}}
}

func TestJobSecretsServeOnlyItsDestination(t *testing.T) {
	const url = "https://s3.example.org/bucket"
	for _, test := range []struct {
		configured, given string
		want              bool
	}{
		{"/mnt/backup/", "/mnt//backup", true},
		{"/mnt/backup", "/mnt/backup2", false},
		{"/mnt/backup", "/mnt/backup/inner", false},
		{"/mnt/backup", "/mnt/link/../backup", false},
		{"backup", "backup", false},
		{"", ".", false},
		{url, url + "/", true},
		{url, url + "/prefix", false},
		{url, "http://s3.example.org/bucket", false},
		{url, "https://s3.example.org.example.com/bucket", false},
	} {
		a := useJobEnv(t, test.configured)
		a.Env = []string{destinationVariable + "=" + test.given}
		d := Destination{Location: test.given}
		a.Data = t.TempDir()
		to := d.lookUpAccess(a)
		for _, got := range []string{to.Key, to.Secret, d.lookUpSetting(a, app.PassphraseEnv)} {
			if (got != "") != test.want {
				t.Errorf("%+v: got %q", test, got)
			}
		}
		d.Key = "other"
		if d.lookUpAccess(a).Secret != "" {
			t.Errorf("%+v: another key got the job's secret", test)
		}
	}
}

func TestSingleArgumentIsDestinationOrPath(t *testing.T) {
	a := useJobEnv(t, "/job")
	t.Chdir(t.TempDir())
	for _, name := range []string{"disk/kopia.repository.f", "photos/2026"} {
		if err := os.MkdirAll(name, 0o700); err != nil {
			t.Fatal(err)
		}
	}
	for argument, want := range map[string]string{
		"":                    "/job ",
		"photos/2026":         "/job photos/2026",
		"s3://photos":         "/job photos",
		"disk":                "disk ",
		"./unmounted":         "./unmounted ",
		"/unmounted":          "/unmounted ",
		"https://host/bucket": "https://host/bucket ",
	} {
		d := Destination{Location: argument}
		var path backup.Selector
		err := d.resolveLocationAndPath(a, &path)
		if got := d.Location + " " + path.String(); err != nil || got != want {
			t.Errorf("%q: got %q and %v, want %q", argument, got, err, want)
		}
	}
}

func TestPathWithoutAnyDestination(t *testing.T) {
	d := Destination{Location: "photos/2026/cat.jpg"}
	err := d.resolveLocationAndPath(useJobEnv(t, ""), new(backup.Selector))
	if !app.IsUsageError(err) || !strings.Contains(err.Error(), "list DESTINATION photos/2026/cat.jpg") {
		t.Errorf("got %v, want advice to name the destination", err)
	}
}

// A command that reads uses the backup that the status shows, if it is within reach. One that writes never does.
func TestRecordedDestination(t *testing.T) {
	for node, want := range map[string]string{"": "/recorded", "oak": "/recorded", "elm": "photos/2026"} {
		a := useJobEnv(t, "")
		a.AdminHandler = http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			json.NewEncoder(w).Encode(statusapi.Status{
				Node:   statusapi.LocalNode{Name: "oak"},
				Backup: &diagnosis.BackupSummary{Destination: "/recorded", Node: node},
			})
		})
		d := Destination{Location: "photos/2026"}
		err := d.resolveLocationAndPath(a, new(backup.Selector))
		if d.Location != want || (err != nil) != (node == "elm") {
			t.Errorf("a backup on the node %q: got %s and %v, want %s", node, d.Location, err, want)
		}
		if err := new(Destination).resolveLocation(a); !app.IsUsageError(err) {
			t.Errorf("a command that writes: %v", err)
		}
	}
}

func TestCompressionFollowsConfiguration(t *testing.T) {
	for text, want := range map[string]bool{"": true, "[data]\ncompress = false": false, "not a configuration": false} {
		a := useJobEnv(t, "")
		a.Config = filepath.Join(t.TempDir(), "granary.toml")
		if err := os.WriteFile(a.Config, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		o, err := Destination{Location: t.TempDir(), secrets: new(secrets)}.readOptions(a)
		if err != nil || o.Uncompressed == want {
			t.Errorf("with %q, Uncompressed is %v: %v", text, o.Uncompressed, err)
		}
	}
}

func TestMissingPassphraseNamesVariable(t *testing.T) {
	_, err := Destination{Location: t.TempDir()}.openRepository(useJobEnv(t, ""), createNew)
	if !app.IsUsageError(err) || !strings.Contains(err.Error(), app.PassphraseEnv) {
		t.Errorf("got %v", err)
	}
}

func TestRiskyDefaultsAreRefused(t *testing.T) {
	a := useJobEnv(t, "/job", "GRANARY_BACKUP_FLAGS=--exclude private")
	for location, wantsRefusal := range map[string]bool{"": true, "/job": true, "/other": false} {
		c := createCmd{Destination: Destination{Location: location}}
		if err := c.resolveLocationForRun(a); app.IsUsageError(err) != wantsRefusal {
			t.Errorf("a run at %q without the job's exclusions: %v", location, err)
		}
	}
	a.Args = []string{"backup", "prune", ""}
	if err := new(Destination).resolveLocation(a); !app.IsUsageError(err) {
		t.Errorf("an empty argument: %v", err)
	}
}

func TestRunMustRepeatEveryExclusion(t *testing.T) {
	a := useJobEnv(t, "/job", "GRANARY_BACKUP_FLAGS=--exclude=private --rate 1M --exclude 'home/my files'")
	all := []backup.Selector{{Bucket: "tmp"}, {Bucket: "private"}, {Bucket: "home", Prefix: "my files"}}
	for n := range len(all) + 1 {
		c := createCmd{
			Destination: Destination{Location: "/job"},
			Exclude:     all[:n],
			ExcludeSSEC: true,
		}
		if err := c.resolveLocationForRun(a); (err == nil) != (n == len(all)) {
			t.Errorf("a run that excludes %v: %v", c.Exclude, err)
		}
	}
}

func TestCommandsUseJobSettings(t *testing.T) {
	testtier.SkipSlow(t)
	d := Destination{Location: t.TempDir()}
	a := useJobEnv(t, d.Location, "GRANARY_BACKUP_KEEP=365")
	a.Out = io.Discard
	a.Data = t.TempDir()
	err := d.withRepository(a, createNew, func(repo *repository.Repository) error {
		shorter := pruneCmd{Destination: d, RetentionFlags: RetentionFlags{Keep: new(1)}}
		if got, err := shorter.chooseRetention(a, repo); got.Keep != 365 {
			t.Errorf("without a stored retention, a prune would use %v instead of the job's: %v", got, err)
		}

		if err := repo.SetRetention(a.Ctx, repository.Retention{Keep: 1}); err != nil {
			return err
		}
		got, err := shorter.chooseRetention(a, repo)
		stored, readErr := repo.Retention(a.Ctx)
		if got.Keep != 365 || stored != got {
			t.Errorf("a prune would use %v, and has stored %v, instead of the job's retention", got, stored)
		}
		return errors.Join(err, readErr)
	})
	if err := errors.Join(err, retentionCmd{}.Run(a)); err != nil {
		t.Fatal(err)
	}
}

var environmentFileCases = map[string]string{
	"A=1\n A = two words \r\n":    "two words",
	"A=1\n#A='2\n ;A=3\nA":        "1",
	`A=it's $HOME # "really"`:     `it's $HOME # "really"`,
	`A=' a\b "c" '`:               ` a\b "c" `,
	`A="\"\$\\\n" 'b'c`:           `"$\\nbc`,
	"A=one\\\ntwo\\ \\\\":         `onetwo \`,
	"A='one\nA=two'\nB=\"\nA=3\"": "one\nA=two",
	"A=\nB=1":                     "",
}

func TestParseEnvironmentFile(t *testing.T) {
	for text, want := range environmentFileCases {
		if got := parseEnvironmentFile(text)["A"]; got != want {
			t.Errorf("%q: got %q, want %q", text, got, want)
		}
	}
}

// FuzzParseEnvironmentFile checks that the parser accepts any text, and that any value survives double quotes.
//
//fuzz:others
func FuzzParseEnvironmentFile(f *testing.F) {
	for text := range environmentFileCases {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		parseEnvironmentFile(text)
		escaped := strings.NewReplacer(`\`, `\\`, `"`, `\"`).Replace(text)
		if got := parseEnvironmentFile(`A="` + escaped + `"`)["A"]; got != text {
			t.Errorf("got %q, want %q", got, text)
		}
	})
}
