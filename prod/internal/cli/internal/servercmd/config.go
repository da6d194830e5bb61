package servercmd

import (
	"errors"
	"fmt"
	"os"

	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/localnode"
	"granary/prod/internal/config"
	"granary/prod/internal/daemon"
	"granary/prod/internal/system/encryption"
	"granary/prod/textfile"
)

// Config holds the subcommands of granary config.
type Config struct {
	Check   configCheckCmd           `cmd:"" help:"Validate the configuration and report all errors."`
	Show    configShowCmd            `cmd:"" help:"Show every setting with its value and origin."`
	Example configExampleCmd         `cmd:"" help:"Print an annotated example configuration file."`
	Keygen  generateEncryptionKeyCmd `cmd:"" help:"Generate a key for encryption at rest (encryption.key_file)."`
}

type configCheckCmd struct{ app.ConfigFlags }

// Run loads and validates the node's configuration, and the files that it names, without starting the node.
func (c configCheckCmd) Run(a *app.App) error {
	loaded, err := localnode.Load(a, c.ConfigFlags)
	if err != nil {
		return err
	}
	sandboxErr := loaded.Service.CheckSandbox(loaded.Config)

	// Root passes every check of permissions, which would say nothing about the next start.
	if err := loaded.BecomeUser(); err != nil {
		return err
	}
	filesErr := daemon.CheckConfigFiles(a.Ctx, loaded.DataDirOptions())
	if err := errors.Join(sandboxErr, checkReadable(loaded.File), filesErr); err != nil {
		return app.ConfigError(err)
	}
	return a.PrintResult(map[string]any{"ok": true, "file": loaded.File}, func() {
		if loaded.File == "" {
			a.Printf("the configuration is valid (no file; from defaults, environment and flags)\n")
			return
		}
		a.Printf("%s is valid\n", loaded.File)
	})
}

// checkReadable checks that this process can still read the configuration file, if there is one.
func checkReadable(file string) error {
	if _, err := textfile.Read(file, textfile.DocumentMax); errors.Is(err, os.ErrPermission) {
		return fmt.Errorf("the node's user cannot read the configuration: %w", err)
	}
	return nil
}

type configShowCmd struct{ app.ConfigFlags }

// Run prints the effective value of every configuration key, and the origin of the non-default values.
func (c configShowCmd) Run(a *app.App) error {
	loaded, err := a.LoadConfig(c.ConfigFlags)
	if err != nil {
		return err
	}
	return a.PrintResult(loaded.Values(), func() { a.Printf("%s", loaded.FormatWithOrigins()) })
}

type configExampleCmd struct{}

// Run prints an annotated example configuration.
func (configExampleCmd) Run(a *app.App) error {
	return a.PrintResult(map[string]string{"toml": config.ExampleTOML()},
		func() { a.Printf("%s", config.ExampleTOML()) })
}

type generateEncryptionKeyCmd struct{}

// Run generates a key for encryption at rest.
func (generateEncryptionKeyCmd) Run(a *app.App) error {
	key := encryption.GenerateMasterKey()
	return a.PrintResult(map[string]string{"key": key}, func() { a.Printf("%s\n", key) })
}
