package webapi

// An example is an expression and its awaited result as a string, or "throws" and the error's name.
type example struct{ expression, want string }

// standard holds the examples on which node agrees.
var standard = []example{
	{`self === globalThis`, "true"},
	{`new TextEncoder().encode("aé😀\ud800")`, "97,195,169,240,159,152,128,239,191,189"},
	{`[new TextEncoder().encode().length, new TextDecoder().decode(), new TextDecoder().decode(new Uint8Array(0))]`, "0,,"},
	{`new TextDecoder("UTF8").decode(new Uint8Array([1, 104, 195, 169, 1]).subarray(1, 4))`, "hé"},
	{`new TextDecoder().decode(new Uint8Array([240, 159, 152, 97, 237, 160, 255, 226, 130]).buffer)`, "\ufffda\ufffd\ufffd\ufffd\ufffd"},
	{`[false, true].map((ignoreBOM) => new TextDecoder("utf-8", {ignoreBOM}).decode(new Uint8Array([239, 187, 191, 97])).length)`, "1,2"},
	{`new TextDecoder("utf-8", {fatal: true}).decode(new Uint8Array([195]))`, "throws TypeError"},
	{`new TextDecoder().decode("text")`, "throws TypeError"},
	{`[btoa("h\xff"), btoa(""), atob("aP8="), atob(" aP\n8")]`, "aP8=,,hÿ,hÿ"},
	{`btoa("€")`, "throws InvalidCharacterError"},
	{`atob("a")`, "throws InvalidCharacterError"},
	{`atob("aQ=")`, "throws InvalidCharacterError"},

	{`parts(" HTTPS://a b:p@ss@Example.COM:8443/x y/é?q='1 2'#f g\n")`, "https://example.com:8443 https: a%20b p%40ss example.com:8443 example.com 8443 /x%20y/%C3%A9 ?q=%271%202%27 #f%20g"},
	{`parts("mailto:a@example.com?subject=it's")`, "null mailto:      a@example.com ?subject=it's "},
	{`hrefs(["http://h:80", "wss://h:0443?#", "ws://h:443", "http:h", "http:\\\\h\\a", "http://@h:/%zz"])`, "http://h/ wss://h/?# ws://h:443/ http://h/ http://h/a http://h/%zz"},
	{`hrefs(["http://h/a/./b/../%2E%2e/c//d/..", "http://h/../..", "x:/.//a"])`, "http://h/c// http://h/ x:/.//a"},
	{`hrefs(["http://[2001:DB8:0:0::1]:81", "http://[::ffff:192.0.2.1]", "http://0xc0.0.01001", "http://Bücher.example", "http://%61_b"])`, "http://[2001:db8::1]:81/ http://[::ffff:c000:201]/ http://192.0.2.1/ http://xn--bcher-kva.example/ http://a_b/"},
	{`hrefs(["nats://U@Host:4222", "file:/a/../b", "file://localhost/a", "data:,a b"])`, "nats://U@Host:4222 file:///b file:///a data:,a b"},
	{`hrefs(["", "c", "../c", "/c", "//g", "?n", "#n", "http:c", "ws:c"], "http://h/a/b?q#f")`, "http://h/a/b?q http://h/a/c http://h/c http://h/c http://g/ http://h/a/b?n http://h/a/b?q#n http://h/a/c ws://c/"},
	{`["", "/a", "http://", "http://a b", "http://h:65536", "http://h:x", "http://[::1", "http://[192.0.2.1]", "http://1.2.3.256", "http://a%2Fb", "http://%ff", "http://a／b", "x://u@"].filter((s) => URL.canParse(s))`, ""},
	{`[URL.canParse("a", "http://h"), URL.canParse("a", "mailto:b"), URL.canParse("http://h", "bad")]`, "true,false,false"},
	{`new URL("bad")`, "throws TypeError"},
	{`JSON.stringify([new URL("b", new URL("http://h/a"))])`, `["http://h/b"]`},
	{`Object.assign(new URL("http://h:443"), {protocol: "https", username: "u:", password: "p/", hostname: "G", pathname: "a?/../b#", search: "c#", hash: "d"})`, "https://u%3A:p%2F@g/b%23?c%23#d"},
	{`Object.assign(new URL("http://h:1/?a#b"), {host: "[::1]:2/x", search: "", hash: ""})`, "http://[::1]:2/"},
	{`Object.assign(new URL("http://h:1"), {protocol: "x", host: "a b", hostname: "", port: "70000"})`, "http://h:1/"},
	{`["", "80", "8x"].map((port) => Object.assign(new URL("http://h:1"), {port}).host)`, "h,h,h:8"},
	{`Object.assign(new URL("mailto:a"), {host: "h", pathname: "b", username: "u", port: 1})`, "mailto:a"},
	{`new URL("http://h").href = "bad"`, "throws TypeError"},
	{`{ const u = new URL("http://h?a=%20"); u.searchParams.append("b", "~"); u.hash = "f"; return u }`, "http://h/?a=+&b=%7E#f"},
	{`{ const u = new URL("http://h?a"), p = u.searchParams; p.set("x", 1); u.search = "b=1"; const b = "" + p; u.href = "ws://g?c"; return [b, p, u] }`, "b=1,c=,ws://g/?c"},
	{`{ const u = new URL("http://h?a"); u.searchParams.delete("a"); return u }`, "http://h/"},

	{`JSON.stringify([...new URLSearchParams("?a=b=c&&d&+%2B=%ff%4")])`, `[["a","b=c"],["d",""],[" +","` + "\ufffd" + `%4"]]`},
	{`[{a: 1, "é": "* &"}, new Map([["a", 1]]), new URLSearchParams("a"), undefined].map((init) => new URLSearchParams(init))`, "a=1&%C3%A9=*+%26,a=1,a=,"},
	{`new URLSearchParams([["a"]])`, "throws TypeError"},
	{`{ const p = new URLSearchParams("a=1&a=2&b="); return JSON.stringify([p.size, p.get("a"), p.get("b"), p.get("c"), p.getAll("a"), p.has("a", 3), [...p.keys()], [...p.values()]]) }`, `[3,"1","",null,["1","2"],false,["a","a","b"],["1","2",""]]`},
	{`{ const p = new URLSearchParams("c=1&b=3&c=2&b=1&b=2"); p.set("c", 0); p.delete("b", 1); p.sort(); const all = []; p.forEach((v, k) => all.push(k + v)); return all }`, "b3,b2,c0"},

	{`{ const a = {list: [1n, , null]}; a.self = a; const b = structuredClone(a); return [b !== a, b.self === b, b.list !== a.list, 1 in b.list, b.list] }`, "true,true,true,false,1,,"},
	{`{ const k = {}, [m, s, d, r] = structuredClone([new Map([[k, 1]]), new Set([k]), new Date(5), /a/gi]); return [m.has(k), m.get([...s][0]), +d, r] }`, "false,1,5,/a/gi"},
	{`{ const a = new Int16Array([1, 2, 3]), [b, v] = structuredClone([a.subarray(1), new DataView(a.buffer, 2)]); a[1] = 9; return [b, b.buffer === v.buffer, v.byteLength] }`, "2,3,true,4"},
	{`{ const e = structuredClone(new RangeError("m", {cause: 1})); return [e instanceof RangeError, e.message, e.cause] }`, "true,m,1"},
	{`JSON.stringify(structuredClone(JSON.parse('{"__proto__":{"a":1}}')))`, `{"__proto__":{"a":1}}`},
	{`structuredClone({f() {}})`, "throws DataCloneError"},
	{`structuredClone(new WeakMap())`, "throws DataCloneError"},

	{`/^[\da-f]{8}-[\da-f]{4}-4[\da-f]{3}-[89ab][\da-f]{3}-[\da-f]{12}$/.test(crypto.randomUUID())`, "true"},
	{`{ const a = new Uint32Array(6); crypto.getRandomValues(a.subarray(1, 5)); return [a[0], a.some(Boolean), a[5]] }`, "0,true,0"},
	{`crypto.getRandomValues(new Float32Array(1))`, "throws TypeMismatchError"},
	{`crypto.getRandomValues(new Uint8Array(65537))`, "throws QuotaExceededError"},
	{`Promise.all(["SHA-1", "sha-256", {name: "SHA-384"}, "SHA-512"].map(async (a) => { const d = await crypto.subtle.digest(a, new TextEncoder().encode("abc")); return d.byteLength + ":" + new DataView(d).getUint32(0).toString(16) }))`, "20:a9993e36,32:ba7816bf,48:cb00753f,64:ddaf35a1"},
	{`crypto.subtle.digest("MD5", new ArrayBuffer(0)).catch((e) => e.name)`, "NotSupportedError"},
	{`{ const order = []; queueMicrotask(() => order.push(2)); order.push(1); await 0; return order }`, "1,2"},
	{`queueMicrotask(1)`, "throws TypeError"},
}

// unsupported holds what node implements and this package refuses.
var unsupported = []example{
	{`new TextDecoder("latin1")`, "throws RangeError"},
	{`new TextDecoder().decode(new Uint8Array(1), {stream: true})`, "throws TypeError"},
	{`structuredClone(1, {transfer: [new ArrayBuffer(1)]})`, "throws TypeError"},
}
