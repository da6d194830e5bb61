package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/emersion/go-imap/v2"
	"github.com/emersion/go-imap/v2/imapclient"
	gocmp "github.com/google/go-cmp/cmp"

	"granary/core/api/admin/statusapi"
	"granary/sim/model/driver"
)

// wholeBackup lists what granary backup create and granary init --from do not reproduce.
var wholeBackup = copyingFeature{
	name:      "backup",
	guide:     "backup.md",
	listStart: "A run leaves out",
	leftOut:   []omission{{term: fieldID}, {term: fieldToken}, noUploads, noEncrypted},
}

const backupMailUser = "anna@example.org"

// backupCluster is a cluster whose first node serves IMAP, and is read and written as a modelNode.
type backupCluster struct {
	*modelNode
	s    *sandbox
	imap string
}

// startBackupCluster runs a command that creates a cluster, and joins the other nodes.
func startBackupCluster(t *testing.T, nodes int, command string) backupCluster {
	s := newSandbox(t)
	s.at, s.env = "granary-data", append(s.env, "GRANARY_S3_REGION="+driver.Region)
	for _, name := range []string{"GRANARY_BACKUP_KEY", "GRANARY_BACKUP_SECRET"} {
		s.env = append(s.env, name+"="+os.Getenv(name))
	}
	c := backupCluster{
		s:    s,
		imap: freePort(t),
		modelNode: &modelNode{
			start:         time.Now().Truncate(time.Second),
			testStore:     &testStore{t: t, dir: s.dir, env: s.env, in: s.secret + "\n"},
			partitionKeys: map[string]bool{},
		},
	}
	s.startNode(s.at, fmt.Sprintf("%s --replicas %d --zone z0 --set mail.imap_listen=%s", command, nodes, c.imap))
	for i := 1; i < nodes; i++ {
		s.startNode(fmt.Sprint("node", i), fmt.Sprint("granary join TOKEN --zone z", i))
	}
	s.nodes[s.at].awaitOutput("This process is the node")
	s.awaitStatus(func(status statusapi.Status) bool { return status.Ready })
	return c
}

func (c backupCluster) destroy() {
	for name, p := range c.s.nodes {
		p.cmd.Process.Kill()
		p.awaitExit()
		c.must(os.RemoveAll(filepath.Join(c.dir, name)))
	}
}

func (c backupCluster) openInbox() *imapclient.Client {
	client, err := imapclient.DialInsecure(c.imap, nil)
	c.must(err)
	c.must(client.Login(backupMailUser, c.s.secret).Wait())
	_, err = client.Select("INBOX", nil).Wait()
	c.must(err)
	return client
}

// underLoad calls f while objects, items and mail are written. The key "hot" of the bucket "busy" always exists.
func (c backupCluster) underLoad(f func()) {
	ctx := c.t.Context()
	inbox := c.openInbox()
	busy := c.s3Client("busy")
	defer inbox.Close()
	write := func(i int) error {
		text := fmt.Sprintf("Subject: %d\r\n\r\nHello.\r\n", i)
		_, hotErr := busy.Put(ctx, "hot", http.Header{}, strings.NewReader(text), int64(len(text)))
		_, err := busy.Put(ctx, fmt.Sprint(i%7), http.Header{}, strings.NewReader(text), int64(len(text)))
		if err = cmp.Or(hotErr, err, busy.Delete(ctx, fmt.Sprint((i+3)%7), "")); err != nil || i%16 > 0 {
			return err
		}
		if Main(ctx, Invocation{
			Args: []string{"k2v", "insert", "busy", "load", fmt.Sprint(i), "x"},
			Env:  c.keyEnv(),
			Out:  io.Discard,
			Err:  c.t.Output(),
		}) != 0 {
			return fmt.Errorf("item %d was not written", i)
		}
		message := inbox.Append("INBOX", int64(len(text)), &imap.AppendOptions{Flags: []imap.Flag{imap.FlagFlagged}})
		io.WriteString(message, text)
		message.Close()
		_, err = message.Wait()
		return err
	}
	c.partitionKeys["load"] = true
	c.must(write(0))

	running, stop := context.WithCancel(ctx)
	var load sync.WaitGroup
	defer load.Wait()
	defer stop()
	load.Go(func() {
		for i, pace := 1, time.Tick(20*time.Millisecond); running.Err() == nil; i++ {
			<-pace
			if err := write(i); err != nil {
				c.t.Error(err)
				return
			}
		}
	})
	f()
}

// bucketIDField matches the only field of a bucket that a restore changes.
var bucketIDField = regexp.MustCompile(`"id": "[0-9a-f]{32}"`)

// describeRest returns what the operator, a mail client and a visitor see besides objects and items.
func (c backupCluster) describeRest() (text string) {
	for _, command := range []string{"bucket list", "key list", "user list", "group list", "share list", "token list",
		"mail user list"} {
		text += bucketIDField.ReplaceAllString(c.run(0, "", command+" --json"), "")
	}
	text += c.run(0, "cat.jpg", "place trash list anna")

	inbox, whole := c.openInbox(), &imap.FetchItemBodySection{Peek: true}
	defer inbox.Close()
	messages, err := inbox.Fetch(imap.SeqSet{{Start: 1}}, &imap.FetchOptions{
		UID:          true,
		Flags:        true,
		InternalDate: true,
		BodySection:  []*imap.FetchItemBodySection{whole},
	}).Collect()
	c.must(err)
	for _, m := range messages {
		text += fmt.Sprintf("%v %v %v %q\n", m.UID, m.Flags, m.InternalDate, m.FindBodySection(whole))
	}

	web := c.s.awaitStatus(func(statusapi.Status) bool { return true }).Web
	r, err := http.NewRequest("GET", "http://127.0.0.1"+web[strings.LastIndex(web, ":"):], nil)
	c.must(err)
	r.Host = "www.example.org"
	response, err := http.DefaultClient.Do(r)
	c.must(err)
	defer response.Body.Close()
	if page, _ := io.ReadAll(response.Body); string(page) != "welcome\n" {
		c.t.Errorf("the website answers %s: %s", response.Status, page)
	}
	return text
}

// TestBackupOfWholeCluster backs up three nodes with every kind of data, destroys them, and restores them to three
// nodes and to one.
func TestBackupOfWholeCluster(t *testing.T) {
	t.Parallel()
	dest := t.TempDir()
	create := "backup create --exclude-sse-c --allow-shrink busy " + dest
	c := startBackupCluster(t, 3, "granary init")
	c.run(0, "", "key create main --create-buckets --enable-object-lock --set-dates")
	c.connect()
	c.writeAllStates()
	c.s.runLines(`granary bucket create busy --owner main
		mkdir site; echo welcome > site/index.html; granary website publish site www.example.org --owner main
		granary user create anna
		granary place create user/anna
		granary bucket allow anna --key main --read --write --owner
		granary key create laptop --user anna
		granary share create anna/photos/ --expires 7d --new-folder
		granary token create monitor --scope read
		granary mail user add ` + backupMailUser)
	c.send("PUT", "/anna/photos/cat.jpg", "deleted")
	c.send("DELETE", "/anna/photos/cat.jpg", "")

	c.underLoad(func() {
		c.run(ExitFailed, `(?s)not saved: "plain/encrypted".*run 1 is incomplete`, "backup create --new "+dest)
		c.run(0, "It is complete", create+" --reread 1")
	})
	c.run(0, "It is complete", create)
	c.run(0, "3 runs, and found no damage", "backup check "+dest)
	originals, rest := map[string]bucketState{}, c.describeRest()
	for _, name := range []string{plainBucket, placeBucket, "busy", "anna", "www.example.org"} {
		originals[name] = c.readState(name)
	}
	c.destroy()
	for _, run := range "12" {
		c.run(0, "Files: 1 restored", fmt.Sprintf("backup restore %s busy/hot --at %c --to DIR/%[2]c", dest, run))
	}
	c.run(0, "Removed 2 runs", "backup prune --keep 1 --discard-unfinished "+dest)

	for _, nodes := range []int{3, 1} {
		restored := startBackupCluster(t, nodes, "granary init --from "+dest)
		restored.partitionKeys = c.partitionKeys
		restored.connect()
		fields := comparison{t: t, feature: wholeBackup, applied: map[string]bool{}, reported: map[string]bool{}}
		for name, original := range originals {
			fields.compareStates(original, restored.readState(name))
		}
		fields.checkOmissionsAreNamed(restored.s.nodes[restored.s.at].awaitOutput(`(?s)Using run 3.*paused`)[0])
		if diff := gocmp.Diff(rest, restored.describeRest()); diff != "" {
			t.Errorf("restored to %d nodes (-want +got):\n%s", nodes, diff)
		}
		restored.s.run("grep -q imap_listen granary-data/restored-granary.toml; grep -q " +
			originals["anna"]["photos/cat.jpg"][1][fieldID] + " granary-data/restored-version-ids.jsonl")

		// The first restore is a rehearsal. The second continues the backup, and lacks only the SSE-C object.
		restored.run(ExitFailed, "another cluster", create)
		if nodes == 1 {
			restored.run(0, "", "node confirm-recovery")
			restored.run(0, `family +\d+ objects .*B +0 +0 +1\n`, create+" --reread 1")
		}
		restored.destroy()
	}
}
