package bucketcmd

import (
	"granary/core/api/admin"
	"granary/core/api/admin/bucketapi"
	"granary/prod/internal/cli/internal/app"
)

type bucketAliasCmd struct {
	Name  string `arg:"" help:"Bucket name."`
	Alias string `arg:"" help:"Further name, such as the domain of a website. Policies use the bucket's own name."`
}

// Run adds an alias.
func (c bucketAliasCmd) Run(a *app.App) error {
	return app.CallAndPrint(a, admin.AddAlias.For(c.Name), bucketapi.AliasRequest{Alias: c.Alias},
		func(b bucketapi.Bucket) { a.Printf("%s is now an alias of bucket %s\n", c.Alias, b.Name) })
}

type bucketUnaliasCmd struct {
	Alias string `arg:"" help:"Alias to remove. The bucket keeps its contents and its own name."`
}

// Run removes an alias.
func (c bucketUnaliasCmd) Run(a *app.App) error {
	return app.CallAndPrint(a, admin.RemoveAlias.For(c.Alias), bucketapi.AliasRequest{Alias: c.Alias},
		func(b bucketapi.Bucket) { a.Printf("removed the alias %s of bucket %s\n", c.Alias, b.Name) })
}
