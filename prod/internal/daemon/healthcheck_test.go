package daemon

import (
	"net/http"
	"testing"
)

// The health checks at the S3 address include the reasons that only the daemon knows.
func TestHealthCheckAgreesWithReadyz(t *testing.T) {
	d := start(t, options(t.TempDir()))
	for _, want := range []int{503, 200} {
		d.stopping.Store(want == 503)
		readyz, _ := get(t, overSocket(d), "http://x/readyz")
		health, _ := get(t, http.DefaultClient, d.S3URL()+"/minio/health/ready")
		if readyz != want || health != want {
			t.Errorf("/readyz returns %d and the S3 address %d, want %d", readyz, health, want)
		}
	}
}
