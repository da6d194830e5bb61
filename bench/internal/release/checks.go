//go:build linux

package release

import (
	"fmt"
	"hash/crc32"
	"os"
	"os/exec"
	"slices"
	"strings"

	"granary/bench/internal/clients"
	"granary/bench/internal/dovecot"
)

// check is one row of the table: a command that must succeed before a release.
type check struct {
	// name has the form GROUP/PART if a long check is divided, so that an interruption loses only one part.
	name    string
	command string // for the shell
	// requirements are the programs, and possibly rootRequirement, without which the command cannot start or would
	// silently test less. A command that reports its own omissions with notCheckedPrefix need not list them.
	requirements []string
}

const (
	rootRequirement  = "root"
	simulationShards = 4
)

func newCheck(name, command string, requirements ...string) check {
	return check{name, command, requirements}
}

// makeCheck returns a check that runs make with the given arguments.
func makeCheck(name, arguments string, requirements ...string) check {
	return newCheck(name, "make "+arguments, requirements...)
}

// recipesCheck returns a check that runs the commands of the guides with a set of S3 clients.
func recipesCheck(clients string, requirements ...string) check {
	return newCheck("recipes/"+clients, "bench/internal/e2e/with-clients.sh "+clients+" bin/clients sh -ec "+
		"'make e2e ONLY=dev,household; go test -count=1 -timeout 40m -run TestGuides ./prod/internal/cli'",
		requirements...)
}

// allChecks returns the checks of a release, roughly with the quickest first.
func allChecks(version string) []check {
	all := []check{
		makeCheck("check", "check NO_SCAN=1", "npm"),
		makeCheck("vulnerabilities", "vulnerabilities"),
		newCheck("check-chart", "make build && prod/package/helm/check.sh bin/granary", "helm"),
		newCheck("mail-compare", "go run ./bench mail-compare", dovecot.Binary),
		newCheck("mail-sort", "go run ./bench mail-sort", dovecot.Binary),
		makeCheck("consistency-real", "consistency-real", rootRequirement),
		makeCheck("mutants", "mutants"),
		makeCheck("e2e", "e2e"),
		makeCheck("migration", "e2e ONLY=migration"),
		makeCheck("reproducible", "reproducible"),
		makeCheck("hostile", "hostile"),
		newCheck("check-arm64", "bench/internal/e2e/check-arm64.sh", "qemu-aarch64"),
		makeCheck("check-console", "check-console", "node", "npm", "chromium"),
		makeCheck("check-package", "check-package", "npm"),
		makeCheck("check-containers", "check-containers", "npm"),
		makeCheck("race", "race", "gcc"),
		makeCheck("failpoints", "test FAILPOINTS=1"),
		makeCheck("crash", "crash", rootRequirement, "nft", "mkfs.xfs"),
		makeCheck("crash-packs", "crash ONLY=packs", rootRequirement, "mkfs.xfs"),
		makeCheck("test-long", "test-long",
			rootRequirement, "python3", "zstd", "kopia", "nginx", "nft", "dpkg-deb", "aws", "curl", "rclone", "restic"),
		// A missing proxy must show in the table, but must not keep the other tests from running.
		makeCheck("proxy-recipes", "test-long TEST_PACKAGES=./prod/internal/daemon", "caddy", "nginx", "traefik"),
		makeCheck("damage", "damage"),
		newCheck("spec", "go run ./sim/cmd/spec -all", "spin", "gcc"),
		newCheck("soak", "make build && go run ./bench soak && go run ./plots/cmd/plots bench/results/soak"),
		makeCheck("fidelity", "fidelity", rootRequirement),
		makeCheck("check-kernel", "check-kernel", rootRequirement, "apt-get", "qemu-system-x86_64"),
		makeCheck("check-docs", "docs CHECK=1", "cargo", "node", "npm", "chromium"),
		recipesCheck("debian", rootRequirement, "apt-get"),
		recipesCheck("newest", "micromamba", "python3"),
		newCheck("s3test/minio-go", "sim/s3test/check.sh minio-go"),
		newCheck("s3test/aws", "sim/s3test/check.sh aws"),
		newCheck("s3test/benchmark", "sim/s3test/check.sh benchmark", "minio", "unshare", "ip"),
		newCheck("s3test/restic", "sim/s3test/check.sh restic", "restic"),
		newCheck("s3test/delta", "sim/s3test/check.sh delta", "python3"),
		newCheck("s3test/tensorstore", "sim/s3test/check.sh tensorstore", "python3"),
		newCheck("s3test/s5cmd", "sim/s3test/check.sh s5cmd", "micromamba"),
		newCheck("s3test/race", "sim/s3test/check.sh race", "gcc"),
	}

	// Each release gets new seeds, but a repetition gets the same ones, so that a failure cannot vanish by luck.
	firstSeed := crc32.ChecksumIEEE([]byte(version)) % 1e9
	for i := 1; i <= simulationShards; i++ {
		arguments := fmt.Sprintf("sim FIRST=%d SHARD=%d/%d", firstSeed, i, simulationShards)
		all = append(all, makeCheck(fmt.Sprint("sim/", i), arguments))
	}
	for _, label := range clients.TrialLabels() {
		all = append(all, makeCheck("clients/"+label, "clients ONLY="+label, rootRequirement))
	}
	return all
}

// selectChecks returns the checks that a comma-separated list of names and groups selects, in the order of that list.
func selectChecks(all []check, list string) (selected []check, err error) {
	for _, name := range strings.FieldsFunc(list, func(r rune) bool { return r == ',' }) {
		matches := slices.DeleteFunc(slices.Clone(all), func(c check) bool {
			return c.name != name && !strings.HasPrefix(c.name, name+"/")
		})
		if len(matches) == 0 {
			return nil, fmt.Errorf("there is no check named %q; the table lists them all", name)
		}
		selected = append(selected, matches...)
	}
	return selected, nil
}

// missingRequirements returns the requirements that this machine does not meet.
func (c check) missingRequirements() []string {
	return slices.DeleteFunc(slices.Clone(c.requirements), func(name string) bool {
		if name == rootRequirement {
			return os.Geteuid() == 0
		}
		_, err := exec.LookPath(name)
		return err == nil
	})
}
