import type { VariableMapJson } from "flyteidl2/core/interface_pb";
import type { TaskSpecJson } from "flyteidl2/task/task_definition_pb";
import { visible } from "../lib/format";
import { inSignatureOrder } from "../lib/signature";
import { typeName } from "../lib/typeName";
import { DataTable } from "../ui/DataTable";
import { Section } from "../ui/layout";
import { Empty } from "../ui/states";

export function Interface({ spec }: { spec: TaskSpecJson }) {
  const { outputs } = spec.taskTemplate?.interface ?? {};
  return (
    <div className="columns">
      <Variables title="Inputs" variables={inSignatureOrder(spec)} />
      <Variables title="Outputs" {...outputs} />
    </div>
  );
}

function Variables({ title, variables = [] }: VariableMapJson & { title: string }) {
  return (
    <Section title={title}>
      <DataTable
        rows={variables}
        empty={<Empty title="None" />}
        columns={[
          ["Name", ({ key }) => key],
          ["Type", ({ value }) => <code>{visible(typeName(value?.type))}</code>],
        ]}
      />
    </Section>
  );
}
