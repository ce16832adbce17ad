import { expect, test } from "vitest";
import { allowingOptions, blockedOrigin, isAllowed } from "./reportHosts";

test("only web origins are taken from a report's messages", () => {
  expect(blockedOrigin({ blocked: "https://cdn.example:8443/a.js" })).toBe("https://cdn.example:8443");
  for (const message of [null, 1, { blocked: "eval" }, { blocked: "https://a;b/" }, { blocked: {} }])
    expect(blockedOrigin(message)).toBeUndefined();
});

test("hosts match as in a content security policy", () => {
  const origins = ["https://a.b.example", "https://b.example", "http://a.b.example", "https://cdn.example"];
  expect(origins.map((each) => isAllowed(each, ["*.b.example", "CDN.example"]))).toEqual([true, false, false, true]);
});

test("the options keep the present hosts, and add only those that the server would accept", () => {
  const origins = ["https://cdn.plot.ly", "http://plain.example", "https://--auth", "https://a..b", "https://a.b:8443"];
  expect(allowingOptions(origins, ["*.jsdelivr.net"])).toBe(
    "--report-hosts '*.jsdelivr.net' --report-hosts cdn.plot.ly --report-hosts a.b:8443",
  );
  expect(allowingOptions(["https://cdn.plot.ly"], [""])).toBe("--report-hosts cdn.plot.ly");
  expect(allowingOptions(["http://plain.example"], ["cdn.plot.ly"])).toBe("");
});
