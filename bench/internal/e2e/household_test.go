package e2e

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/bench/cluster"
	"granary/bench/internal/proctest"
)

// These are the commands of docs/how-to/household.md.
const (
	mountCommand  = "rclone mount granary:anna Place --vfs-cache-mode writes --dir-cache-time 30s"
	mkdirCommand  = "rclone mkdir granary:anna/Documents"
	bisyncCommand = "rclone bisync Documents granary:anna/Documents"
	resyncCommand = bisyncCommand + " --resync"
)

// TestHouseholdGuide checks that the guide shows exactly the rclone commands that TestHousehold tests.
func TestHouseholdGuide(t *testing.T) {
	guide, err := os.ReadFile("docs/how-to/household.md")
	if err != nil {
		t.Fatal(err)
	}
	shown := regexp.MustCompile(`(?m)^rclone( [^ #\n]+)+`).FindAllString(string(guide), -1)
	if want := []string{mountCommand, mkdirCommand, resyncCommand, bisyncCommand}; !slices.Equal(shown, want) {
		t.Errorf("the guide shows %q, want %q", shown, want)
	}
}

// fileDate is the modification time of the first files.
var fileDate = time.Date(2019, 6, 15, 12, 0, 0, 250e6, time.UTC)

// member runs rclone with the key of a person who has a place.
type member struct{ *toolSession }

// TestHousehold tests the guide's rclone commands in a place.
func TestHousehold(test *testing.T) {
	t := proctest.StartParallel(test)
	requirePrograms(t, "rclone")
	m := member{&toolSession{t: t, program: "rclone"}}
	m.connect(t.StartDev(t.Options()).Nodes[0])
	m.checkBisync()

	unmount, err := m.mount("rclone mount Documents Place", "kept")
	if unmount(); err != nil {
		t.Skip("bisync has passed, but this machine cannot even mount a local folder:", err)
	}
	unmount, err = m.mount(mountCommand, "Documents")
	defer unmount()
	t.Must(err)
	m.checkMount()
}

// requirePrograms skips the test unless the programs are installed.
func requirePrograms(t *proctest.T, programs ...string) {
	for _, program := range programs {
		if _, err := exec.LookPath(program); err != nil {
			t.Skip(err)
		}
	}
}

// connect creates the place, and the settings that the console shows under "Connect an app".
func (m member) connect(n *cluster.Node) {
	t := m.t
	t.Command(n, "user", "create", "anna")
	t.Command(n, "place", "create", "user/anna")
	key := t.Get(n.CreateKey(t.Context(), "laptop", "--user", "anna"))
	m.env = []string{"HOME=" + t.Dir, "PATH=" + os.Getenv("PATH"), "RCLONE_CONFIG=" + m.path("rclone.conf")}
	m.writeFile("rclone.conf", fmt.Appendf(nil, "[granary]\ntype = s3\nprovider = Other\nendpoint = http://%s\n"+
		"region = %s\naccess_key_id = %s\nsecret_access_key = %s\nno_check_bucket = true\ndirectory_markers = true\n",
		n.S3, cluster.Region, key.ID, key.Secret))
}

func (m member) writeDatedFile(name, text string, date time.Time) {
	m.writeFile(name, []byte(text))
	m.t.Must(os.Chtimes(m.path(name), date, date))
}

func (m member) runLine(command string) { m.run(strings.Fields(command)[1:]...) }

// verifyFile returns an error unless a local file has the content and the date.
func (m member) verifyFile(name, text string, date time.Time) error {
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
func (m member) checkBisync() {
	t := m.t
	for _, name := range []string{"both", "changed", "deleted-here", "deleted-there", "kept", "sub/kept"} {
		m.writeDatedFile("Documents/"+name, name, fileDate)
	}
	m.runLine(mkdirCommand)
	m.runLine(resyncCommand)

	later := fileDate.Add(time.Hour)
	t.Must(os.Remove(m.path("Documents/deleted-here")))
	m.writeDatedFile("Documents/added-here", "here", later)
	m.writeDatedFile("Documents/both", "mine", later)
	m.writeDatedFile("other/added-there", "there", later)
	m.writeDatedFile("other/changed", "CHANGED", later)
	m.writeDatedFile("other/both", "theirs", later.Add(time.Hour))
	m.runLine("rclone copy other granary:anna/Documents")
	m.runLine("rclone deletefile granary:anna/Documents/deleted-there")
	m.runLine(bisyncCommand)
	m.runLine("rclone copy granary:anna/Documents back")

	// The names of the two copies of a conflict depend on the version of rclone.
	var contents []string
	paths := t.Get(filepath.Glob(m.path("Documents/[bd]*")))
	for _, path := range paths {
		contents = append(contents, string(t.Get(os.ReadFile(path))))
	}
	if slices.Sort(contents); !slices.Equal(contents, []string{"mine", "theirs"}) {
		t.Fatalf("the conflict and the deletions have left %q with the contents %q", paths, contents)
	}
	m.expectSame("Documents", "back")
	t.Must(m.verifyFile("Documents/changed", "CHANGED", later))
	t.Must(m.verifyFile("Documents/added-there", "there", later))
	t.Must(m.verifyFile("back/added-here", "here", later))
}

// mount runs a command that mounts Place, and waits until the given name has appeared there. The caller must call
// unmount even after an error.
func (m member) mount(command, name string) (unmount func(), err error) {
	t := m.t
	t.Must(os.MkdirAll(m.path("Place"), 0o700))
	ctx, cancel := context.WithCancel(t.Context())
	var log bytes.Buffer
	cmd := exec.CommandContext(ctx, m.program, strings.Fields(command)[1:]...)
	cmd.Env = m.env
	cmd.Dir = t.Dir
	cmd.Stderr = &log
	cmd.WaitDelay = time.Minute
	cmd.Cancel = func() error { return cmd.Process.Signal(os.Interrupt) } // rclone unmounts before it exits
	exited := make(chan struct{})
	go func() {
		_ = cmd.Run() // the wait below notices a failure
		cancel()
		close(exited)
	}()
	unmount = func() {
		cancel()
		<-exited
		t.Logf("%s: %s", command, lastBytes(log.String(), 2000))
	}

	waiting, stopWaiting := context.WithTimeout(ctx, settleTimeout)
	defer stopWaiting()
	return unmount, cluster.Poll(waiting, time.Second, func() error {
		_, err := os.Stat(m.path("Place/" + name))
		return err
	})
}

// checkMount reads, edits, renames, deletes and creates files through the mount.
func (m member) checkMount() {
	t := m.t
	t.Must(m.verifyFile("Place/Documents/kept", "kept", fileDate))

	// Without --vfs-cache-mode, a file cannot be changed in place.
	file := t.Get(os.OpenFile(m.path("Place/Documents/changed"), os.O_RDWR, 0))
	_, err := file.WriteAt([]byte("ang"), 2)
	t.Must(errors.Join(err, file.Close()))
	t.Must(os.Rename(m.path("Place/Documents/sub"), m.path("Place/renamed")))
	t.Must(os.Remove(m.path("Place/Documents/kept")))
	m.writeDatedFile("Place/new", "new", fileDate)

	// rclone uploads a file some seconds after it was closed.
	t.Eventually(settleTimeout, func() error {
		if _, err := m.try("sync", "granary:anna", "seen"); err != nil {
			return err
		}
		edited, _ := os.ReadFile(m.path("seen/Documents/changed"))
		if _, err := os.Stat(m.path("seen/Documents/kept")); err == nil || string(edited) != "CHangED" {
			return fmt.Errorf("the deletion or the edit is missing; the edited file is %q", edited)
		}
		return errors.Join(m.verifyFile("seen/new", "new", fileDate),
			m.verifyFile("seen/renamed/kept", "sub/kept", fileDate))
	})
}
