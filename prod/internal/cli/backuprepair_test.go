package cli

import (
	"crypto/rand"
	"io"
	"regexp"
	"strings"
	"testing"
)

// TestRepairAfterLostDisk follows the guide for a single node with a trash that has lost its only block disk.
func TestRepairAfterLostDisk(t *testing.T) {
	t.Parallel()
	c := startBackupCluster(t, 1, "granary init")
	c.s.runLines("granary key create main\ngranary user create anna\ngranary place create user/anna\n" +
		"granary bucket allow anna --key main --read --write")
	c.connect()
	put := func(key string) { c.send("PUT", "/anna/"+key, strings.Repeat(key, 20_000)) }
	put("saved")
	put("trashed")
	c.send("DELETE", "/anna/trashed", "")
	c.run(0, "", "mail user add "+backupMailUser)
	c.appendLargeMessage()
	c.run(0, "It is complete", "backup create DIR/disk --new")
	trash := c.run(0, "trashed", "place trash list anna")
	put("newer")

	c.s.stopNode(c.s.at)
	c.s.run("rm -r granary-data/blocks; mkdir granary-data/blocks; granary disk adopt granary-data/blocks --yes")
	c.s.startNode(c.s.at, "granary server")

	// A confirmation holds only for the list that was shown.
	confirmation := regexp.MustCompile(` --confirm \w+`)
	const discard = "lost discard --versions"
	outdated := confirmation.FindString(c.run(ExitFailed, "4 lost versions", discard))
	c.run(0, `0 restored, 3 repaired\.\nStill unreadable: 1 version`, "backup restore DIR/disk")
	c.run(ExitUsage, "only to rows", discard+" --yes")
	current := confirmation.FindString(c.run(ExitFailed, `(?s)"newer".*Nothing was discarded`, discard+outdated))
	c.run(0, "discarded 1 lost version", discard+current)

	c.run(0, "intact", "verify --full --wait")
	c.run(0, "It is complete", "backup create DIR/disk --reread 1")
	if after := c.run(0, "", "place trash list anna"); after != trash {
		t.Errorf("the trash has changed from\n%s\nto\n%s", trash, after)
	}
}

// appendLargeMessage adds a message to the inbox that is stored as a block, even after compression.
func (c backupCluster) appendLargeMessage() {
	var text strings.Builder
	text.WriteString("Subject: large\r\n\r\n")
	for range 5000 {
		text.WriteString(rand.Text() + "\r\n")
	}

	client := c.openInbox()
	defer client.Close()
	message := client.Append("INBOX", int64(text.Len()), nil)
	io.WriteString(message, text.String())
	message.Close()
	_, err := message.Wait()
	c.must(err)
}
