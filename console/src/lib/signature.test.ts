import { expect, test } from "vitest";
import { inSignatureOrder } from "./signature";

test("inputs with defaults come last in their declared order, and a run tells the order of the others", () => {
  const variables = ["a", "b", "y", "z"].map((key) => ({ key }));
  const spec = {
    taskTemplate: { interface: { inputs: { variables } } },
    defaultInputs: [{ name: "b" }, { name: "a" }],
  };
  const names = (given?: string[]) => inSignatureOrder(spec, given).map(({ key }) => key);
  expect(names()).toEqual(["y", "z", "b", "a"]);
  expect(names(["z", "y", "a"])).toEqual(["z", "y", "b", "a"]);
});
