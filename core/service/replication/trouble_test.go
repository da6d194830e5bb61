package replication

import (
	"errors"
	"strings"
	"sync"
	"testing"
)

// TestTroubleNamesNoObjects: the error of the job, which the scope read can see, has no object names.
func TestTroubleNamesNoObjects(t *testing.T) {
	c := &copying{name: "photos", lock: new(sync.Mutex)}
	c.report(errors.New(`the last 16 tries have failed: PUT "salaries.pdf": status 500`))
	if err := c.trouble(); err == nil || strings.Contains(err.Error(), "salaries") {
		t.Errorf("trouble: %v", err)
	}
}
