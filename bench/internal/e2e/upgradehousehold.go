package e2e

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"time"

	"granary/bench/cluster"
	"granary/core/api/admin"
	"granary/core/api/admin/peopleapi"
)

const householdPassword = "a password for the test"

// householdUpgrade follows a user and a share link of the first release through the upgrades.
type householdUpgrade struct {
	c      *populatedCluster
	folder string
	link   string // the token of a share link that the old version created
}

func (h *householdUpgrade) runCommands(ctx context.Context, commands ...string) error {
	for _, command := range commands {
		if _, err := h.c.Nodes[0].RunCommand(ctx, strings.Fields(command)...); err != nil {
			return err
		}
	}
	return nil
}

// createOldLink creates a link that lasts for a century, in a bucket that blocks public access.
func (h *householdUpgrade) createOldLink(ctx context.Context) error {
	err := h.runCommands(ctx, "user create anna", "key create laptop --user anna", "role create archivist",
		"bucket block-public stock0 --enable")
	if err != nil {
		return err
	}
	var link struct{ URL string }
	err = runJSONCommand(ctx, h.c.Nodes[0], &link, "share", "create", "stock0", "--expires", "36000d")
	_, h.link, _ = strings.Cut(link.URL, "#")
	return errors.Join(err, os.WriteFile(filepath.Join(h.folder, "password"), []byte(householdPassword), 0o600))
}

// laterCommands returns commands that store something which level 1 lacks.
func (h *householdUpgrade) laterCommands() []string {
	return []string{"user create ben", "user invite anna", "place create user/anna", "user default-quota 1G",
		"trust add role/archivist --key user/anna", "share max-lifetime 36400d",
		"share create stock0/100 --file --expires 1d",
		"share create stock1 --expires 1d --password-file " + filepath.Join(h.folder, "password")}
}

// useFeatures checks that the new features work, and that a password set at one node is valid at the others.
func (h *householdUpgrade) useFeatures(ctx context.Context) error {
	if err := errors.Join(h.checkOldLink(ctx), h.runCommands(ctx, h.laterCommands()...)); err != nil {
		return err
	}
	var invitation peopleapi.UserInvitation
	if err := runJSONCommand(ctx, h.c.Nodes[0], &invitation, "user", "invite", "ben"); err != nil {
		return err
	}
	_, token, _ := strings.Cut(invitation.URL, "token=")
	err := admin.AcceptInvitation.Call(ctx, h.c.Nodes[0].AdminClient(time.Minute),
		peopleapi.AcceptInvitationRequest{Token: token, Password: householdPassword}, nil)
	for _, n := range h.c.Nodes {
		err = errors.Join(err, admin.LoginWithPassword.Call(ctx, n.AdminClient(time.Minute),
			peopleapi.PasswordLoginRequest{Name: "ben", Password: householdPassword}, nil))
	}
	return err
}

// checkOldLink downloads a file through the old version's link at every node.
func (h *householdUpgrade) checkOldLink(ctx context.Context) error {
	for _, n := range h.c.Nodes {
		body, err := sendAsGuest(ctx, n, "POST", "/.share", h.link, `{"op":"download","path":"100"}`)
		var signed struct{ URL string }
		if err := errors.Join(err, json.Unmarshal(body, &signed)); err != nil {
			return err
		}
		if body, err = sendAsGuest(ctx, n, "GET", signed.URL, "", ""); err != nil {
			return err
		}
		if want, _ := io.ReadAll(h.c.objects[0].Reader()); !bytes.Equal(body, want) {
			return fmt.Errorf("%s served the wrong content through the link", n.Name)
		}
	}
	return nil
}

// sendAsGuest sends an unsigned request to a node's S3 endpoint, and returns the body of a successful response.
func sendAsGuest(ctx context.Context, n *cluster.Node, method, target, token, body string) ([]byte, error) {
	r, err := http.NewRequestWithContext(ctx, method, "http://"+n.S3+target, strings.NewReader(body))
	if err != nil {
		return nil, err
	}
	r.Close = true // the nodes restart
	if token != "" {
		r.Header.Set("Authorization", "Bearer "+token)
	}
	resp, err := http.DefaultClient.Do(r)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	content, err := io.ReadAll(resp.Body)
	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s %s at %s: %s: %s", method, r.URL.Path, n.Name, resp.Status, content)
	}
	return content, err
}
