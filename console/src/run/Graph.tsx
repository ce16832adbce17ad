import "@xyflow/react/dist/style.css";
import "./graph.css";
import { useComputedColorScheme } from "@mantine/core";
import {
  Background,
  Controls,
  Handle,
  MarkerType,
  Position,
  ReactFlow,
  useReactFlow,
  type Node as FlowNode,
  type NodeProps,
} from "@xyflow/react";
import { createContext, use, useEffect, useMemo, useState } from "react";
import { visible } from "../lib/format";
import { useUrlState } from "../lib/location";
import { Elapsed } from "../ui/Elapsed";
import { StateIcon } from "../ui/Status";
import { layOut, MAX_NODES, NODE_SIZE } from "./graphLayout";
import type { ViewProps } from "./Timeline";
import { remark } from "./TimelineRow";
import type { Node } from "./tree";
import { useLabels } from "./useLabels";
import { useSelected } from "./useSelected";

const Labels = createContext(new Map<string, string>());
const NODE_TYPES = { step: Step };
const ARROW = {
  type: MarkerType.ArrowClosed,
  color: "var(--dim)",
  markerUnits: "userSpaceOnUse",
  width: 26,
  height: 26,
};
const FIT = { maxZoom: 1 };

export default function Graph({ tree, critical, matches }: ViewProps) {
  const scheme = useComputedColorScheme();
  const [moved, setMoved] = useState(false);
  const { nodes, edges, truncated } = useMemo(() => {
    const layout = layOut(tree.root, matches);
    return {
      truncated: layout.truncated,
      nodes: layout.placed.map(({ node, center: { x, y } }) => ({
        id: node.id,
        type: "step",
        data: { node },
        position: { x, y },
        ...NODE_SIZE,
        measured: NODE_SIZE,
      })),
      edges: layout.edges.map(({ from, to }) => ({
        id: `${from.id} ${to.id}`,
        source: from.id,
        target: to.id,
        markerEnd: ARROW,
        style: {
          stroke: "var(--dim)",
          strokeWidth: critical.has(from) && critical.has(to) ? 2.5 : 1,
          strokeDasharray: to.parent === from ? 4 : 0,
        },
      })),
    };
  }, [tree, critical, matches]);
  const labels = useLabels(
    tree,
    nodes.map(({ data }) => data.node),
  );
  return (
    <Labels value={labels}>
      <ReactFlow
        className="graph"
        nodes={nodes}
        edges={edges}
        nodeTypes={NODE_TYPES}
        forceColorMode={scheme}
        fitView
        fitViewOptions={FIT}
        onMove={(event) => event && setMoved(true)}
        minZoom={0.1}
        nodesDraggable={false}
        nodesConnectable={false}
        nodesFocusable={false}
        edgesFocusable={false}
      >
        <Background />
        <Controls showInteractive={false} onZoomIn={() => setMoved(true)} onZoomOut={() => setMoved(true)} />
        {!moved && <Refit count={nodes.length} />}
      </ReactFlow>
      <div className="timeline-legend dim">
        Dashed: calls. Solid: ran after. Bold: critical path.
        {truncated && ` Only the first ${MAX_NODES} nodes are shown.`}
      </div>
    </Labels>
  );
}

/** Keeps a growing run in view until the user pans or zooms. */
function Refit({ count }: { count: number }) {
  const { fitView } = useReactFlow();
  useEffect(() => void fitView(FIT), [count, fitView]);
  return null;
}

function Step({ data: { node } }: NodeProps<FlowNode<{ node: Node }>>) {
  const [selected, select] = useSelected();
  const [, update] = useUrlState();
  const label = visible(use(Labels).get(node.id));
  const open = () => (node.action ? select(node.id) : update({ view: "", q: node.name }, "push"));
  return (
    <>
      <Handle type="target" position={Position.Top} />
      <button
        className="step"
        data-state={node.phase}
        data-group={!node.action}
        aria-current={node.id === selected}
        onClick={open}
      >
        <StateIcon state={node.phase} />
        <b className="truncate">
          {visible(node.name)}
          {node.suffix}
        </b>
        <span className="dim truncate">
          {label && `${label}, `}
          {remark(node) || <Elapsed start={node.start} end={node.action?.end} />}
        </span>
      </button>
      <Handle type="source" position={Position.Bottom} />
    </>
  );
}
