package e2e

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"granary/bench/cluster"
)

// These are the commands of docs/how-to/household.md. TestHouseholdGuide keeps the two equal.
const (
	mountCommand  = "rclone mount granary:anna Place --vfs-cache-mode writes --dir-cache-time 30s"
	mkdirCommand  = "rclone mkdir granary:anna/Documents"
	bisyncCommand = "rclone bisync Documents granary:anna/Documents"
	resyncCommand = bisyncCommand + " --resync"
)

// fileDate is the modification time of the first files.
var fileDate = time.Date(2019, 6, 15, 12, 0, 0, 250e6, time.UTC)

// member runs rclone with the key of a person who has a place.
type member struct{ *toolSession }

// runHouseholdScenario tests the guide's rclone commands in a place.
func runHouseholdScenario(ctx context.Context, s *testEnv) {
	s.printHeading("A place on a computer, with rclone")
	path, err := exec.LookPath("rclone")
	if err != nil {
		s.skipStep("rclone in a place", "absent, not on the PATH")
		return
	}

	var c *cluster.Cluster
	if !s.runStep("a store for the household starts", func() (err error) {
		c, _, err = cluster.StartDev(ctx, cluster.Options{Binary: s.binary, Folder: filepath.Join(s.folder, "home")})
		return err
	}) {
		return
	}
	defer c.Close()

	m := member{&toolSession{program: path, folder: filepath.Join(s.folder, "laptop")}}
	if !s.runStep("rclone: connect to a place", func() error { return m.connect(ctx, c) }) ||
		!s.runStep("rclone: bisync a folder of the place", func() error { return m.checkBisync(ctx) }) {
		return
	}

	const step = "rclone: mount the place"
	if err := m.whileMounted(ctx, "rclone mount Documents Place", "kept", func() error { return nil }); err != nil {
		s.skipStep(step, "this machine cannot mount a local folder either: "+err.Error())
		return
	}
	s.runStep(step, func() error {
		return m.whileMounted(ctx, mountCommand, "Documents", func() error { return m.checkMount(ctx) })
	})
}

// connect creates the place, and the settings that the console shows under "Connect an app".
func (m member) connect(ctx context.Context, c *cluster.Cluster) error {
	var out string
	for _, command := range []string{"user create anna", "place create user/anna",
		"key create laptop --user anna --json --show-secret"} {
		var err error
		if out, err = c.Nodes[0].RunCommand(ctx, strings.Fields(command)...); err != nil {
			return err
		}
	}
	var key struct{ ID, Secret string }
	if err := json.Unmarshal([]byte(out), &key); err != nil {
		return err
	}

	m.env = []string{"HOME=" + m.folder, "PATH=" + os.Getenv("PATH"), "RCLONE_CONFIG=" + m.path("rclone.conf")}
	return m.writeFile("rclone.conf", fmt.Sprintf("[granary]\ntype = s3\nprovider = Other\nendpoint = http://%s\n"+
		"region = %s\naccess_key_id = %s\nsecret_access_key = %s\nno_check_bucket = true\ndirectory_markers = true\n",
		c.Nodes[0].S3, cluster.Region, key.ID, key.Secret), fileDate)
}

func (m member) writeFile(name, text string, date time.Time) error {
	path := m.path(name)
	return errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(text), 0o600),
		os.Chtimes(path, date, date))
}

func (m member) runCommands(ctx context.Context, commands ...string) error {
	for _, command := range commands {
		if _, err := m.runTool(ctx, strings.Fields(command)[1:]...); err != nil {
			return err
		}
	}
	return nil
}

// expectFile checks the content and the date of a local file.
func (m member) expectFile(name, text string, date time.Time) error {
	content, readErr := os.ReadFile(m.path(name))
	info, statErr := os.Stat(m.path(name))
	if err := errors.Join(readErr, statErr); err != nil {
		return err
	}
	if string(content) != text || !info.ModTime().Equal(date) {
		return fmt.Errorf("%s is %q of %v, want %q of %v", name, content, info.ModTime(), text, date)
	}
	return nil
}

// checkBisync adds, changes and deletes files on both sides, and changes one file on both.
func (m member) checkBisync(ctx context.Context) error {
	for _, name := range []string{"both", "changed", "deleted-here", "deleted-there", "kept", "sub/kept"} {
		if err := m.writeFile("Documents/"+name, name, fileDate); err != nil {
			return err
		}
	}
	later := fileDate.Add(time.Hour)
	err := errors.Join(
		m.runCommands(ctx, mkdirCommand, resyncCommand),
		os.Remove(m.path("Documents/deleted-here")),
		m.writeFile("Documents/added-here", "here", later),
		m.writeFile("Documents/both", "mine", later),
		m.writeFile("other/added-there", "there", later),
		m.writeFile("other/changed", "CHANGED", later),
		m.writeFile("other/both", "theirs", later.Add(time.Hour)),
		m.runCommands(ctx, "rclone copy other granary:anna/Documents",
			"rclone deletefile granary:anna/Documents/deleted-there", bisyncCommand,
			"rclone copy granary:anna/Documents back"))
	if err != nil {
		return err
	}

	// The names of the two copies of a conflict depend on the version of rclone.
	var contents []string
	paths, _ := filepath.Glob(m.path("Documents/[bd]*"))
	for _, path := range paths {
		content, _ := os.ReadFile(path)
		contents = append(contents, string(content))
	}
	if slices.Sort(contents); !slices.Equal(contents, []string{"mine", "theirs"}) {
		return fmt.Errorf("the conflict and the deletions have left %q with the contents %q", paths, contents)
	}
	return errors.Join(m.compareTrees("Documents", "back"), m.expectFile("Documents/changed", "CHANGED", later),
		m.expectFile("Documents/added-there", "there", later), m.expectFile("back/added-here", "here", later))
}

// whileMounted runs a command that mounts Place, and calls f once the given name has appeared there.
func (m member) whileMounted(ctx context.Context, command, name string, f func() error) error {
	if err := os.MkdirAll(m.path("Place"), 0o700); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var log bytes.Buffer
	cmd := exec.CommandContext(ctx, m.program, strings.Fields(command)[1:]...)
	cmd.Env = m.env
	cmd.Dir = m.folder
	cmd.Stderr = &log
	cmd.WaitDelay = time.Minute
	cmd.Cancel = func() error { return cmd.Process.Signal(os.Interrupt) } // rclone unmounts before it exits
	if err := cmd.Start(); err != nil {
		return err
	}
	exited := make(chan struct{})
	go func() {
		cmd.Wait()
		cancel()
		close(exited)
	}()

	err := pollUntilNil(ctx, func() error {
		_, err := os.Stat(m.path("Place/" + name))
		return err
	})
	if err == nil {
		err = f()
	}
	cancel()
	if <-exited; err != nil {
		return fmt.Errorf("%s: %w\n%s", command, err, lastBytes(log.String(), 2000))
	}
	return nil
}

// checkMount reads, edits, renames, deletes and creates files through the mount.
func (m member) checkMount(ctx context.Context) error {
	if err := m.expectFile("Place/Documents/kept", "kept", fileDate); err != nil {
		return err
	}

	// Without --vfs-cache-mode, a file cannot be changed in place.
	file, err := os.OpenFile(m.path("Place/Documents/changed"), os.O_RDWR, 0)
	if err != nil {
		return err
	}
	_, err = file.WriteAt([]byte("ang"), 2)
	err = errors.Join(err, file.Close(),
		os.Rename(m.path("Place/Documents/sub"), m.path("Place/renamed")),
		os.Remove(m.path("Place/Documents/kept")),
		m.writeFile("Place/new", "new", fileDate))
	if err != nil {
		return err
	}

	// rclone uploads a file some seconds after it was closed.
	return pollUntilNil(ctx, func() error {
		if err := m.runCommands(ctx, "rclone sync granary:anna seen"); err != nil {
			return err
		}
		edited, _ := os.ReadFile(m.path("seen/Documents/changed"))
		if _, err := os.Stat(m.path("seen/Documents/kept")); err == nil || string(edited) != "CHangED" {
			return fmt.Errorf("the deletion or the edit is missing; the edited file is %q", edited)
		}
		return errors.Join(m.expectFile("seen/new", "new", fileDate),
			m.expectFile("seen/renamed/kept", "sub/kept", fileDate))
	})
}

// pollUntilNil calls check until it succeeds, and fails if ctx ends or two minutes pass first.
func pollUntilNil(ctx context.Context, check func() error) error {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	return cluster.Poll(ctx, time.Second, check)
}
