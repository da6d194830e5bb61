package app

import (
	"cmp"
	"fmt"
	"strings"

	"granary/prod/internal/config"
)

// GlobalFlags are the flags that every command accepts.
type GlobalFlags struct {
	Data   string `short:"d" placeholder:"DIR" help:"Data directory (default: ./granary-data)."`
	Config string `short:"c" name:"config" placeholder:"FILE" help:"Configuration file (default: DIR/granary.toml)."`
	JSON   bool   `name:"json" help:"Print output as JSON."`
	Admin  string `placeholder:"URL" help:"Admin API URL; set the token in GRANARY_ADMIN_TOKEN."`
}

// ConfigFlags are the flags that override configuration keys.
type ConfigFlags struct {
	Name        *string  `placeholder:"NAME" help:"Display name of the node."`
	Zone        *string  `placeholder:"ZONE" help:"Failure domain of this node, such as a site or a rack."`
	Capacity    *string  `placeholder:"SIZE" help:"Storage capacity, such as 500G or 1.5T (default: disk size)."`
	Advertise   *string  `placeholder:"HOST[:PORT]" help:"Address at which other nodes reach this node."`
	PeersListen *string  `placeholder:"ADDR" help:"Listen address for traffic between nodes."`
	S3Listen    *string  `name:"s3-listen" placeholder:"ADDR" help:"S3 address (default: 127.0.0.1:3900)."`
	AllowHTTP   bool     `name:"allow-http" help:"Allow remote clients to connect without TLS."`
	AdminListen *string  `placeholder:"ADDR" help:"Console and admin API address (default: auto, on loopback)."`
	Region      *string  `placeholder:"REGION" help:"S3 region for request signatures (default: any)."`
	LogLevel    *string  `placeholder:"LEVEL" help:"Log level: debug, info, warn or error (default: info)."`
	Set         []string `sep:"none" placeholder:"KEY=VALUE" help:"Override any configuration key."`
}

// Overrides returns a configuration setting for each flag that was set.
func (c ConfigFlags) Overrides() ([]config.FlagSetting, error) {
	var list []config.FlagSetting
	for _, f := range []struct {
		key, flag string
		value     *string
	}{
		{"node.name", "--name", c.Name}, {"node.zone", "--zone", c.Zone},
		{"node.capacity", "--capacity", c.Capacity},
		{"peers.advertise", "--advertise", c.Advertise}, {"peers.listen", "--peers-listen", c.PeersListen},
		{"s3.listen", "--s3-listen", c.S3Listen}, {"admin.listen", "--admin-listen", c.AdminListen},
		{"s3.region", "--region", c.Region}, {"log.level", "--log-level", c.LogLevel},
	} {
		if f.value != nil {
			list = append(list, config.FlagSetting{Key: f.key, Value: *f.value, Flag: f.flag})
		}
	}

	if c.AllowHTTP {
		list = append(list, config.FlagSetting{Key: "s3.allow_http", Value: "true", Flag: "--allow-http"})
	}
	for _, s := range c.Set {
		key, value, ok := strings.Cut(s, "=")
		if !ok {
			return nil, fmt.Errorf("--set %s: expected section.key=value", key)
		}
		list = append(list, config.FlagSetting{Key: key, Value: value})
	}
	return list, nil
}

// CheckNoServerFlags rejects configuration flags that cannot take effect on an already running server, which
// is all except --zone and --capacity.
func (c ConfigFlags) CheckNoServerFlags() error {
	c.Zone, c.Capacity = nil, nil
	flags, err := c.Overrides()
	if err != nil {
		return UsageError(err)
	}
	var names, settings []string
	for _, f := range flags {
		f.Flag = cmp.Or(f.Flag, "--set "+f.Key)
		names = append(names, f.Flag)
		settings = append(settings, f.Key)
	}
	if len(names) == 0 {
		return nil
	}
	return UsageError(fmt.Errorf("a server is already running in this data directory, and %s cannot change its "+
		"settings.\nSet %s in its configuration (granary.toml in /etc/granary, or in the data directory), restart it, "+
		"and repeat this command without those flags", strings.Join(names, ", "), strings.Join(settings, " and ")))
}
