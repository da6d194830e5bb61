package cli

import (
	"encoding/json"
	"io"
	"slices"
	"testing"

	"granary/prod/internal/backup"
)

func TestListFilesOfBackup(t *testing.T) {
	t.Parallel()
	c := startBackedUpNode(t)
	c.destroy()

	const list = "backup list DIR/backup "
	c.run(0, `MODIFIED\n1 .* complete +1 +5 ?B .*\n$`, list+"photos/mistake")
	c.run(0, `\n1 .*\n2 .*\n$`, list+"photos/mistake --versions")
	c.run(0, `\n1 .* 3 +15 ?B .*\n2 .* 2 +10 ?B `, list+"photos")
	c.run(ExitFailed, "no run has photos/mist:", list+"photos/mist")
	c.run(0, `run 2 .*\n.* 5 ?B +photos/edited\n.*photos/kept\n$`, list+"--files")
	c.run(0, `photos/mistake +\(noncurrent\)`, list+"--files --versions")
	c.run(ExitFailed, "run 2 .* has no photos/mistake", list+"photos/mistake --files")

	var files []backup.File
	c.must(json.Unmarshal([]byte(c.run(0, "", list+"--at 1 --json")), &files))
	if len(files) != 3 || files[2].Path != "photos/mistake" {
		t.Errorf("the files of run 1 are %+v", files)
	}
}

func TestRestoreAsksAboutRollbackAndRetention(t *testing.T) {
	t.Parallel()
	c := startBackedUpNode(t)
	c.s.runLines(`granary bucket private photos
		granary bucket lifecycle photos --remove expire`)
	c.send("PUT", "/photos/edited", "newer")

	const restore = "backup restore DIR/older photos/edited --replace"
	c.run(ExitFailed, "(?s)rolled back.*Nothing was restored", restore)
	c.run(0, "(?s)rolled back.*1 replaced", restore+" --yes")

	c.run(0, "", "bucket lock photos --governance 30d --yes")
	c.run(0, "governance mode, until 2", "backup restore DIR/backup")
	c.run(0, "", "bucket lock photos --compliance 30d --yes")
	c.run(ExitFailed, `compliance mode: up to 3 objects \(15 ?B\).* before 2`, "backup restore DIR/backup --at 1")
	c.run(0, "1 restored", "backup restore DIR/backup --at 1 --yes")
}

func TestRestoreMailIntoRunningCluster(t *testing.T) {
	t.Parallel()
	c := startBackupCluster(t, 1, "granary init")
	c.run(0, "", "mail user add "+backupMailUser)
	client := c.openInbox()
	defer client.Close()
	c.must(client.Create("Taxes/2020", nil).Wait())
	for _, folder := range []string{"INBOX", "Taxes/2020"} {
		text := "Subject: " + folder + "\r\n\r\nHello.\r\n"
		message := client.Append(folder, int64(len(text)), nil)
		io.WriteString(message, text)
		message.Close()
		_, err := message.Wait()
		c.must(err)
	}
	c.run(0, "", "backup create DIR/backup --new")
	c.run(0, "mail/"+backupMailUser, "backup list DIR/backup --files")
	c.must(client.Delete("Taxes/2020").Wait())
	c.run(0, "", "backup create DIR/backup")

	const restore = "backup restore DIR/backup mail/" + backupMailUser
	secret := c.s.secret + "\n" // the passphrase, and the first password
	c.env = append(slices.Clone(c.env), "GRANARY_PASSPHRASE="+c.s.secret)
	c.run(ExitUsage, "only adds", restore+" --replace")
	c.run(ExitFailed, "has no mail/ben@", "backup restore DIR/backup mail/ben@example.org")
	c.run(0, `left out: 1\. .*--versions`, restore+"/Taxes")
	c.run(0, `Messages: 1 restored\.`, restore+"/Taxes --versions")
	if folder, err := client.Select("Taxes/2020", nil).Wait(); err != nil || folder.NumMessages != 1 {
		t.Errorf("the session sees the folder as %+v, %v", folder, err)
	}

	c.run(0, "", "mail user remove --yes "+backupMailUser)
	c.run(ExitFailed, "granary mail user add", restore)
	c.run(ExitUsage, "--bucket is required", "mail backup create DIR/empty")
	c.run(0, "", "backup create DIR/empty --new")
	c.run(0, "", "backup restore DIR/empty --to DIR/files")
	c.run(ExitFailed, "no users.*--at", "mail backup restore DIR/files/_granary/mail")
	c.in = "a new password\n"
	c.run(0, "", "mail user add "+backupMailUser)
	c.in += secret
	c.run(0, `Messages: 2 restored\.`, restore+" --at 1")
}
