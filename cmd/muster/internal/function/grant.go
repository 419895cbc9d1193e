package function

import (
	"cmp"
	"context"
	"fmt"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/internal/cmdio"
	"muster/internal/deployment"
	"muster/wire"
)

// grant is the command `muster function grant`.
type grant struct {
	Named
	Sends    []string `placeholder:"FUNCTION.OP" help:"Ops of other functions that it may send to."`
	Events   []string `placeholder:"KIND" help:"Kinds of events that it may react to: hive, rack, service or a function's name."`
	Subjects []string `placeholder:"PATTERN" help:"Subjects of applications whose messages it takes, such as 'git.push.*'."`
	Origins  []string `placeholder:"ORIGIN" help:"Origins that it may fetch from, such as https://api.example.org."`
	Secrets  []string `placeholder:"NAME" help:"Secrets that it may send to those origins."`
	None     bool     `help:"Withdraw all grants."`
}

// Help is printed by muster function grant --help.
func (grant) Help() string {
	return `It needs the role admin, and replaces all of the function's grants. They hold for every version that an operator deploys under this name. A refused deployment prints the command that it needs.`
}

// Run replaces the grants.
func (c grant) Run(ctx context.Context, std cli.Streams) error {
	grants := wire.FunctionGrants{Sends: c.Sends, Events: c.Events, Subjects: c.Subjects, Origins: c.Origins, Secrets: c.Secrets}
	if err := deployment.CheckGrants(grants); err != nil {
		return cli.Exit(cli.Usage, err)
	} else if c.None != (deployment.Flags(grants) == "") {
		return cmdio.UsageErrorf("name what to grant, or withdraw everything with --none; muster function status shows the current grants")
	}
	client, err := c.open(nil)
	if err != nil {
		return err
	}
	defer client.Close()
	if err := client.ConnectAsAdmin("muster function grant"); err != nil {
		return err
	} else if err := c.checkHosting(ctx, client); err != nil {
		return err
	}
	var change wire.DeploymentChange
	if err := client.Request(ctx, c.subject("grant"), grants, &change); err != nil {
		return plain(err)
	}
	d := wire.Deployment{Grants: grants}
	if change.Version != 0 {
		if d, err = c.follow(ctx, std, client, func(d wire.Deployment) (bool, error) { return isSettled(d), nil }); err != nil {
			return err
		}
	}
	for _, v := range d.Versions {
		if lack := deployment.Lack(c.Function, v.Needs, d.Grants); lack != "" && v.Number == d.Live {
			fmt.Fprintf(std.Err, "warning: v%d is live, and %s\n", v.Number, lack)
		}
	}
	if c.Output.UseTable(std.Out) {
		fmt.Fprintf(std.Out, "%s has %s\n", c.Function, cmp.Or(deployment.Flags(d.Grants), "no grants"))
		return nil
	}
	return printJSON(std, struct {
		Function string              `json:"function"`
		Changed  bool                `json:"changed"`
		Grants   wire.FunctionGrants `json:"grants"`
	}{c.Function, change.Changed, d.Grants})
}
