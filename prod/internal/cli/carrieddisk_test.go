package cli

import (
	"io"
	"net/http"
	"path/filepath"
	"regexp"
	"slices"
	"testing"

	"granary/core/api/admin/statusapi"
	"granary/prod/internal/cli/internal/app"
)

// TestFillNodeFromCopiedDisk follows the guide: a node joins with a copy of another's block disk, and fetches no block.
func TestFillNodeFromCopiedDisk(t *testing.T) {
	s := newSandbox(t)
	s.startCluster()
	s.run("granary key create owner")
	s.run("mkdir files; seq 500000 > files/large; granary bucket create photos; granary import files photos")
	s.run("granary verify")
	s.stopNode("beta")
	s.run("cp -a beta/blocks carried; rm -rf carried/snapshot")
	s.startNode("beta", "granary server")

	setting := "GRANARY_DATA_BLOCK_DIR=" + s.dir + "/carried "
	s.find("Now run granary join", setting+"GRANARY_DATA_DIR=delta granary disk adopt carried --new-node --yes")
	s.startNode("delta", setting+"granary join TOKEN --zone lille")
	s.runLines("granary layout remove gamma\ngranary layout apply")
	s.at = "delta"
	s.awaitStatus(func(status statusapi.Status) bool { return status.Cluster.Layout > 1 })
	s.awaitSettled()
	s.runLines("granary verify --full --wait\ngranary snapshot release --yes")

	request, _ := http.NewRequestWithContext(t.Context(), "GET", "http://node/metrics", nil)
	response, err := app.NewSocketClient(filepath.Join(s.dir, s.at)).Send(request)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	metrics, _ := io.ReadAll(response.Body)
	counts := regexp.MustCompile(`block_re(used|sync)_total [1-9].*`).FindAllString(string(metrics), -1)
	if !slices.Equal(counts, []string{"block_reused_total 4"}) {
		t.Errorf("got %q, want four reused blocks", counts)
	}
}
