package bucketcmd

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"granary/prod/internal/cli/internal/app"
)

func TestAdviceAfterFailedPurge(t *testing.T) {
	for code, want := range map[string]string{
		"no_such_bucket":   "0 B. The bucket has been deleted meanwhile. A new one of its name was not touched",
		"bucket_not_empty": "0 B. Stop the clients that are still writing, and repeat it for a new plan",
		"unavailable":      "0 B. Repeat it for a new plan",
	} {
		node := http.NewServeMux()
		node.HandleFunc("GET /v1/buckets/photos/purge", func(w http.ResponseWriter, _ *http.Request) {
			io.WriteString(w, "{}")
		})
		node.HandleFunc("POST /v1/buckets/photos/purge", func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(http.StatusConflict)
			fmt.Fprintf(w, `{"code":%q,"message":"refused"}`, code)
		})
		a := &app.App{Ctx: t.Context()}
		a.AdminHandler, a.Out = node, io.Discard

		err := bucketDeleteCmd{Name: "photos", WithContents: true, Yes: true}.Run(a)
		if err == nil || !strings.HasSuffix(err.Error(), want) {
			t.Errorf("%s: got %v, want it to end with %q", code, err, want)
		}
	}
}
