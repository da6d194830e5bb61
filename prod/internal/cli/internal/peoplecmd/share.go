package peoplecmd

import (
	"errors"
	"strings"

	"granary/core/api/admin"
	"granary/core/api/admin/peopleapi"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/display"
)

// Share holds the subcommands of granary share.
type Share struct {
	Create shareCreateCmd `cmd:"" help:"Create a link to read a file or folder, or to upload files."`
	List   shareListCmd   `cmd:"" help:"List the share links."`
	Delete shareDeleteCmd `cmd:"" help:"Revoke a share link."`

	MaxLifetime shareMaxLifetimeCmd `cmd:"" help:"Show or set the maximum lifetime of all links."`
}

type shareCreateCmd struct {
	Path        string     `arg:"" help:"BUCKET, BUCKET/FOLDER or, with --file, BUCKET/KEY."`
	Expires     app.Expiry `required:"" placeholder:"TIME" help:"Lifetime or date, such as 7d."`
	File        bool       `xor:"upload,new" help:"Share a single file."`
	Upload      bool       `xor:"upload" help:"Only upload new files, instead of listing and downloading."`
	MaxFileSize *app.Size  `placeholder:"SIZE" help:"Size limit of each uploaded file (default: 5GiB)."`
	Owner       string     `placeholder:"WHO" help:"User or key whose rights apply (default: the bucket's owner)."`
	NewFolder   bool       `xor:"new" help:"Allow a folder that has no files yet."`

	Password     bool   `xor:"password" help:"Prompt for a password that guests must enter."`
	PasswordFile string `xor:"password" placeholder:"FILE" help:"File with a password that guests must enter."`
}

// Run creates a share link.
func (c shareCreateCmd) Run(a *app.App) (err error) {
	in := peopleapi.CreateShareLinkRequest{Owner: c.Owner}
	in.Bucket, in.Prefix, _ = strings.Cut(strings.TrimPrefix(c.Path, "s3://"), "/")
	in.File = c.File
	if !in.File && in.Prefix != "" && !strings.HasSuffix(in.Prefix, "/") {
		in.Prefix += "/"
	}
	in.Upload = c.Upload
	in.ValidSeconds = c.Expires.Seconds()
	in.CheckFolder = !c.NewFolder
	if c.MaxFileSize != nil {
		if *c.MaxFileSize == 0 {
			return app.UsageError(errors.New("--max-file-size: want a positive size, such as 500M"))
		}
		in.FileBytesMax = int64(*c.MaxFileSize)
	}
	needs := "this link"
	if c.Password || c.PasswordFile != "" {
		if in.Password, err = a.ReadNewPassword(c.PasswordFile, "password"); err != nil {
			return err
		}
		needs += " and its password"
	}

	return app.CallAndPrint(a, admin.CreateShareLink, in, func(l peopleapi.ShareLink) {
		a.Printf("%s\n\nAnybody with %s can %s %s/%s until %s.\nTo revoke it: granary share delete %s\n", l.URL, needs,
			map[bool]string{false: "read", true: "upload to"}[l.Upload], l.Bucket, l.Prefix,
			display.Time(l.Expires), l.ID)
	})
}

type shareListCmd struct{}

// Run lists the share links.
func (shareListCmd) Run(a *app.App) error {
	return app.CallAndPrint(a, admin.ListShareLinks, nil, func(all []peopleapi.ShareLink) {
		t := a.NewTable("ID", "PATH", "ACCESS", "OWNER", "EXPIRES", "PASSWORD")
		for _, l := range all {
			access := map[bool]string{false: "read", true: "upload"}[l.Upload]
			if l.InactiveReason != "" {
				access = "none (" + l.InactiveReason + ")"
			}
			t.AddRow(l.ID, l.Bucket+"/"+l.Prefix, access, l.Owner,
				display.Time(l.Expires), display.YesNo(l.HasPassword))
		}
		t.Flush("no share links; create one with granary share create BUCKET/FOLDER --expires 7d")
	})
}

type shareDeleteCmd struct {
	ID string `arg:"" help:"Link ID, from granary share list."`
}

// Run revokes a share link.
func (c shareDeleteCmd) Run(a *app.App) error {
	return app.CallAndPrintSuccess(a, admin.DeleteShareLink.For(c.ID), nil, "revoked share link %s\n", c.ID)
}

type shareMaxLifetimeCmd struct {
	Time string `arg:"" optional:"" help:"Limit for new and existing links, such as 30d, or 0 for none."`
}

// Run shows or sets the maximum lifetime of share links.
func (c shareMaxLifetimeCmd) Run(a *app.App) error {
	show := func(l peopleapi.ShareLimits) { a.Printf("maximum lifetime of share links: %s\n", l.DescribeLifetime()) }
	if c.Time == "" {
		return app.CallAndPrint(a, admin.GetShareLimits, nil, show)
	}
	var limit app.Duration
	if err := limit.UnmarshalText([]byte(c.Time)); err != nil {
		return app.UsageError(err)
	}
	return app.CallAndPrint(a, admin.SetShareLimits, peopleapi.ShareLimits{MaxLifetimeSeconds: limit.Seconds()}, show)
}
