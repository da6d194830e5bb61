package localnode

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"

	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/config"
	"granary/prod/internal/storage/datadir"
	"granary/prod/internal/system/encryption"
)

// Node is the node on this machine. It may be running or stopped, and need not exist yet.
type Node struct {
	*config.Loaded
	// Service is nil unless systemd runs the node.
	Service Service

	a          *app.App
	user       *account          // nil if this process keeps its user
	masterKeys []*encryption.Key // set if they came from a credential of the service
}

// Load reads the configuration, and determines the node's service and user. It may execute the program again, so a
// command must call it before it reads its input or changes anything.
func Load(a *app.App, flags app.ConfigFlags) (*Node, error) {
	loaded, err := a.LoadConfig(flags)
	if err != nil {
		return nil, err
	}

	n := &Node{Loaded: loaded, a: a}
	isSystemNode := loaded.File == config.SystemFile && strings.HasPrefix(loaded.Origin("data.dir"), loaded.File+":")
	if isSystemNode {
		n.Service = findService(a.Ctx, loaded.Data.Dir)
	}
	if os.Geteuid() != 0 {
		return n, nil
	}

	if n.user, err = findAccount(loaded.Data.Dir, n.Service); err != nil {
		return nil, err
	}
	if n.user != nil && slices.ContainsFunc(a.Env, isSecretVariable) {
		return nil, execWithoutSecrets(a)
	}
	return n, nil
}

// LoadForChange is Load for a command that changes the node's files. Such a command must not act on this node if the
// operator has named another one.
func LoadForChange(a *app.App) (*Node, error) {
	if a.Admin != "" {
		return nil, app.UsageError(errors.New("this command changes local files, so it does not accept --admin: run " +
			"it on the node's machine"))
	}
	return Load(a, app.ConfigFlags{})
}

// isSecretVariable reports whether an entry of the environment may hold the passphrase or the credentials of a backup.
func isSecretVariable(entry string) bool {
	return slices.ContainsFunc([]string{app.PassphraseEnv + "=", app.FormerPassphraseEnv, "GRANARY_BACKUP_", "AWS_"},
		func(prefix string) bool { return strings.HasPrefix(entry, prefix) })
}

// execWithoutSecrets starts the command anew, and returns only if that fails. Unsetting the variables would leave their
// values in the memory of the process.
func execWithoutSecrets(a *app.App) error {
	program, err := os.Executable()
	if err == nil {
		env := slices.DeleteFunc(slices.Clone(a.Env), isSecretVariable)
		err = syscall.Exec(program, append([]string{a.Program}, a.Args...), env)
	}
	return fmt.Errorf("run this command without the backup's secrets in its environment: %w", err)
}

// BecomeUser makes a process of root continue, for good, as the node's user. It does nothing for other users, or if the
// node runs as root. After an error, the command must end.
func (n *Node) BecomeUser() error {
	if os.Geteuid() != 0 {
		return nil
	}
	if err := n.loadServiceKey(); err != nil {
		return err
	}
	if n.user == nil {
		return nil
	}
	if err := n.user.become(); err != nil {
		return fmt.Errorf("continue as the node's user %s: %w", n.user.name, err)
	}
	return nil
}

// CheckEditable returns an error if this process cannot safely edit a file, either as root or after BecomeUser.
//
// If another user can replace the file, root has to become the node's user first. That is not possible if the node
// seems to have none, which that other user can bring about by hiding the data directory for a moment. Nor is it
// possible with a service, which the command must go on to control.
func (n *Node) CheckEditable(file string) error {
	mustRemainRoot := os.Geteuid() == 0 && (n.user == nil || n.Service != nil)
	if mustRemainRoot && !IsControlledByRoot(file) {
		return fmt.Errorf("root does not edit %s, because another user could replace it or its directory", file)
	}
	return nil
}

// loadServiceKey adopts the encryption key that the unit gives to the service, unless the caller has named one.
func (n *Node) loadServiceKey() (err error) {
	const variable = "GRANARY_ENCRYPTION_KEY_FILE"
	path := app.FindVariable(n.Service["Environment"], variable)
	if path == "" || n.a.Getenv(variable) != "" {
		return nil
	}

	n.Encryption.KeyFile = path
	if id, isCredential := strings.CutPrefix(path, credentialsDir); isCredential {
		n.Encryption.KeyFile, n.masterKeys, err = readKeyCredential(n.a.Ctx, id)
	}
	return err
}

// DataDirOptions returns the options for datadir.Inspect. BecomeUser must have been called.
func (n *Node) DataDirOptions() datadir.Options {
	opts := n.a.DataDirOptions(n.Config)
	opts.MasterKeys = n.masterKeys
	return opts
}

// Inspect becomes the node's user, and then locks and examines the data directory. Each adjustment
// changes the options first.
func (n *Node) Inspect(adjustments ...func(*datadir.Options)) (*datadir.Inspection, error) {
	if err := n.BecomeUser(); err != nil {
		return nil, err
	}
	opts := n.DataDirOptions()
	for _, adjust := range adjustments {
		adjust(&opts)
	}
	return datadir.Inspect(n.a.Ctx, opts)
}

// RunCommand runs another granary command on this node, and returns its message if it fails. That lets a command which
// needs root's privileges later on have its work in the node's directories done by the node's user.
func (n *Node) RunCommand(args ...string) error {
	program, err := os.Executable()
	if err != nil {
		return err
	}
	if n.a.Data != "" {
		args = append(args, "--data="+n.a.Data)
	}
	if n.a.Config != "" {
		args = append(args, "--config="+n.a.Config)
	}

	command := exec.CommandContext(n.a.Ctx, program, args...)
	command.Env = append([]string{}, n.a.Env...)             // nil would select the variables of the process
	command.SysProcAttr = &syscall.SysProcAttr{Setsid: true} // it has no use for the operator's terminal
	out, err := command.CombinedOutput()
	if err != nil && len(out) > 0 {
		return errors.New(strings.TrimPrefix(strings.TrimSpace(string(out)), "granary: "))
	}
	return err
}
