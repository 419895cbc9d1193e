package fn_test

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"

	"muster/fn"
	"muster/wire"
)

type Order struct {
	Paid bool `json:"paid"`
}

type Receipt struct {
	Text string `json:"text"`
}

func ExampleEffect() {
	f := fn.New[Order]("shop", "order")
	fn.Change(f, "pay", "mark an order as paid", func(c *fn.Call, o *Order, _ struct{}) (Order, error) {
		if !o.Paid {
			o.Paid = true
			c.Effect("mail", Receipt{"Order " + c.Key + " is paid."})
		}
		return *o, nil
	})
	fn.Effect(f, "mail", func(ctx context.Context, id, _ string, in Receipt) error {
		request, err := http.NewRequestWithContext(ctx, "POST", "https://mail.example.org/send", strings.NewReader(in.Text))
		if err != nil {
			return err
		}
		request.Header.Set("Idempotency-Key", id)
		response, err := http.DefaultClient.Do(request)
		if err != nil {
			return err
		}
		defer response.Body.Close()
		if response.StatusCode >= 300 {
			return fmt.Errorf("the mail server replied with %s", response.Status)
		}
		return nil
	})
	f.Main()
}

type Cart struct {
	Items []string `json:"items"`
	Cents int      `json:"cents,omitzero"`
	Error string   `json:"error,omitzero"`
}

type Price struct {
	Cents int `json:"cents"`
}

func ExampleCall_ReplyTo() {
	f := fn.New[Cart]("cart", "customer")
	fn.Change(f, "fill", "replace the items", func(c *fn.Call, cart *Cart, in Cart) (struct{}, error) {
		*cart = Cart{Items: in.Items}
		c.ReplyTo("priced", "unpriced").Effect("price", *cart)
		return struct{}{}, nil
	})
	fn.EffectWithResult(f, "price", time.Minute, func(_ context.Context, _, _ string, in Cart) (Price, error) {
		return Price{100 * len(in.Items)}, nil // a real effect would ask a service
	})
	fn.Private(f, "priced", func(_ *fn.Call, cart *Cart, in Price) error {
		cart.Cents = in.Cents
		return nil
	})
	fn.Private(f, "unpriced", func(_ *fn.Call, cart *Cart, in fn.Failure) error {
		cart.Error = in.Message
		return nil
	})
	f.Main()
}

func ExampleFunction_Schedule() {
	f := fn.New[Cart]("cart", "customer")
	fn.Private(f, "clear", func(c *fn.Call, _ *Cart, _ struct{}) error {
		c.Delete()
		return nil
	})
	f.Schedule("30 2 * * * Europe/Berlin", "clear", "guest")
	f.Main()
}

type CartV1 struct {
	Items string `json:"items"`
}

func ExampleUpgrade() {
	f := fn.New[Cart]("cart", "customer")
	fn.Upgrade(f, 2, func(old CartV1) Cart { return Cart{Items: strings.Fields(old.Items)} })
	fn.Read(f, "items", "show the items", func(_ *fn.Call, cart Cart, _ struct{}) (Cart, error) { return cart, nil })
	f.Main()
}

func ExampleCall_Fetch() {
	type City struct {
		Now     string `json:"now,omitzero"`
		Problem string `json:"problem,omitzero"`
	}
	f := fn.New[City]("weather", "city")
	f.Origins("https://api.example.org")
	f.Secrets("weather-key")
	fn.Change(f, "refresh", "ask for the weather", func(c *fn.Call, _ *City, _ struct{}) (struct{}, error) {
		c.ReplyTo("got", "failed").Fetch(wire.Fetch{
			URL:     "https://api.example.org/now?city=" + url.QueryEscape(c.Key),
			Secrets: map[string]wire.HeaderSecret{"Authorization": {Name: "weather-key", Prefix: "Bearer "}},
		})
		return struct{}{}, nil
	})
	fn.Private(f, "got", func(_ *fn.Call, city *City, response wire.FetchResponse) error {
		city.Now = response.Body
		return nil
	})
	fn.Private(f, "failed", func(_ *fn.Call, city *City, failure fn.Failure) error {
		city.Problem = failure.Message
		return nil
	})
	f.Main()
}
