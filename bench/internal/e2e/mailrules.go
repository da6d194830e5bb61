package e2e

import (
	"context"
	"fmt"
	"os/exec"
	"strings"
)

// addArchiveRule submits the form of the first node's account page that files a subject in Archive, which is a
// new user's mailbox 2.
func (c *mailCluster) addArchiveRule(ctx context.Context, subject string) error {
	return runProgram(ctx, "curl", "--silent", "--show-error", "--fail", "--noproxy", "*",
		"--header", "Host: localhost", "http://"+c.web[0], "--data", "address="+mailUser+"&password="+mailPassword+
			"&action=AddRule&field=Subject&mailbox=2&contains="+subject)
}

// checkArchive checks that the first message in Archive has the given subject.
func (c *mailCluster) checkArchive(ctx context.Context, node int, subject string) error {
	out, err := exec.CommandContext(ctx, "curl", "--silent", "--show-error", "--noproxy", "*", "--user",
		mailUser+":"+mailPassword, "imap://"+c.imap[node]+"/Archive;MAILINDEX=1").CombinedOutput()
	if err != nil || !strings.Contains(string(out), "Subject: "+subject) {
		return fmt.Errorf("the message %q is not in Archive: %v\n%s", subject, err, out)
	}
	return nil
}
