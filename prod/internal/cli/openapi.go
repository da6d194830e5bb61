package cli

import (
	"io"

	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/daemon/openapi"
)

type openAPICmd struct{}

// Run prints the OpenAPI document of this version's admin API. It needs no running node.
func (openAPICmd) Run(a *app.App) error {
	_, err := io.WriteString(a.Out, openapi.Document)
	return err
}
