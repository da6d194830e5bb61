package cli

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
)

// findOldAWSCLI returns the path of the installed AWS CLI if it is too old to read AWS_ENDPOINT_URL, and otherwise
// the empty string. Such a version sends its requests to Amazon, which a test must never do.
var findOldAWSCLI = sync.OnceValue(func() string {
	path, err := exec.LookPath("aws")
	if err != nil {
		return ""
	}

	// A version that cannot be determined counts as old, because the alias does no harm to a new one.
	var major, minor int
	version, _ := exec.Command(path, "--version").Output()
	_, _ = fmt.Sscanf(string(version), "aws-cli/%d.%d", &major, &minor)

	readsEndpoint := (major == 1 && minor >= 29) || (major == 2 && minor >= 13) || major > 2
	if readsEndpoint {
		return ""
	}
	return path
})

// aliasOldAWSCLI gives the sandbox the alias that the guide recommends for older versions of the AWS CLI.
func (s *sandbox) aliasOldAWSCLI() {
	path := findOldAWSCLI()
	if path == "" {
		return
	}
	script := fmt.Sprintf("#!/bin/sh\nexec '%s' --endpoint-url \"$AWS_ENDPOINT_URL\" \"$@\"\n", path)
	if err := os.WriteFile(filepath.Join(s.dir, "aws"), []byte(script), 0o700); err != nil {
		s.t.Fatal(err)
	}
}
