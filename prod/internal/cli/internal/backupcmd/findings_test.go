package backupcmd

import (
	"context"
	"errors"
	"io"
	"net/http"
	"regexp"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"granary/core/api/admin"
	"granary/core/api/admin/backupapi"
	"granary/core/api/admin/route"
	"granary/core/service/backuplog"
	"granary/prod/internal/backup/repository"
	"granary/prod/internal/cli/internal/app"
)

// hungNode never answers.
type hungNode struct{}

func (hungNode) RoundTrip(r *http.Request) (*http.Response, error) {
	<-r.Context().Done()
	return nil, r.Context().Err()
}

func TestReportOutlastsSignalButNotHungNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute) // the signal
		defer cancel()
		server, began := &app.Client{}, time.Now()
		server.Base, server.HTTP = "http://granary", &http.Client{Transport: hungNode{}}
		err := callPastCancel(ctx, server, admin.RecordBackupRun, backupapi.RunReport{}, nil)
		if waited := time.Since(began); err == nil || errors.Is(err, context.DeadlineExceeded) ||
			waited != time.Minute+reportTimeout {
			t.Errorf("after %v: %v", waited, err)
		}
	})
}

// olderNode answers like version 0.7, which refuses the fields that it does not know, and returns no ID for a
// recreated bucket. It logs the requests that it accepts.
type olderNode struct{ accepted []string }

func (n *olderNode) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var body []byte
	if r.Body != nil {
		body, _ = io.ReadAll(r.Body)
	}
	if regexp.MustCompile(`"(key|region|flags)":`).Match(body) {
		route.WriteJSON(w, nil, route.BadRequest("invalid JSON in the request body: json: unknown field"))
		return
	}
	n.accepted = append(n.accepted, r.URL.RequestURI()+" "+string(body))
	route.WriteJSON(w, map[string]string{"id": "recreated"}, nil)
}

func connectToOlderNode(t *testing.T) (*olderNode, *app.App, *app.Client) {
	node := &olderNode{}
	a := &app.App{Ctx: t.Context(), AdminHandler: node}
	server, err := a.NewAdminClient()
	if err != nil {
		t.Fatal(err)
	}
	return node, a, server
}

func (n *olderNode) expectAccepted(t *testing.T, pattern string) {
	t.Helper()
	if !slices.ContainsFunc(n.accepted, regexp.MustCompile(pattern).MatchString) {
		t.Errorf("the node has accepted %q, but not %s", n.accepted, pattern)
	}
}

func TestOlderNodeGetsReports(t *testing.T) {
	node, a, server := connectToOlderNode(t)
	var c createCmd
	c.Location = "https://storage.example/backup"
	c.secrets = &secrets{opened: repository.Destination{Key: "KEY", Region: "eu"}}
	c.startHeartbeats(a, server)()
	node.expectAccepted(t, `^/v1/backup/runs .*"started"`)

	f := newFindings(c.Location)
	f.setProblem(backuplog.TopicShrunk, "photos", "--release", "1")
	if err := f.sendReport(a); err != nil {
		t.Error(err)
	}
	node.expectAccepted(t, `^/v1/backup/findings .*"photos"`)
}

// The ID keeps a restore from writing to a bucket that replaces the recreated one.
func TestBucketRecreatedByOlderNodeHasID(t *testing.T) {
	_, a, server := connectToOlderNode(t)
	result, err := newAdminCluster(a, server).recreateBucket(a.Ctx, backupapi.BackupEntry{Bucket: "photos"})
	if err != nil || result.BucketID != "recreated" {
		t.Errorf("got %+v, %v", result, err)
	}
}
