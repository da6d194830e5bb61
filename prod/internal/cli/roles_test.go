package cli

import (
	"os/exec"
	"path/filepath"
	"strings"
)

// checkRoles continues the guide on roles, after the trust rule was removed.
func checkRoles(s *sandbox) {
	if _, err := exec.LookPath("aws"); err == nil {
		const failing = `eval "$(granary env --key laptop)"; ! aws `
		if findOldAWSCLI() == "" {
			// The guide has left a cached session.
			s.find(`(trust rule of role/archivist)`, failing+"--profile archivist s3 ls s3://photos")
		}
		s.find(`(granary user)`, failing+"iam list-users")
	}

	writeTestFile(s.t, filepath.Join(s.dir, "roles.toml"),
		"[keys.phone]\n[users.ben]\n[roles.archivist]\ntrust = [{ key = 'phone' }, { key = 'user/ben' }]\n")
	s.run("granary apply -f roles.toml --yes")
	s.find(`(--key user/ben)`, "granary role info archivist")
	if text := s.run("granary apply -f roles.toml"); strings.Contains(text, "trust") {
		s.t.Errorf("the second apply changes the rules again:\n%s", text)
	}
}
