package replication

import (
	"errors"
	"strings"
	"sync"
	"testing"
)

// TestJobErrorOmitsObjectKeys: the job's error, which tokens with the read scope can see, contains no object
// keys.
func TestJobErrorOmitsObjectKeys(t *testing.T) {
	c := &bucketReplicator{name: "photos", lock: new(sync.Mutex)}
	c.setError(errors.New(`the last 16 tries have failed: PUT "salaries.pdf": status 500`))
	if err := c.jobError(); err == nil || strings.Contains(err.Error(), "salaries") {
		t.Errorf("trouble: %v", err)
	}
}
