package backupcmd

import (
	"context"
	"errors"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"granary/core/api/admin"
	"granary/core/api/admin/backupapi"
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
