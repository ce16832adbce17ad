import { useEffect, useState } from "react";
import { duration } from "../lib/format";

export function useNow(ticking: boolean, everyMs = 1000): number {
  const [now, setNow] = useState(Date.now);
  useEffect(() => {
    if (!ticking) return;
    const timer = setInterval(() => setNow(Date.now()), everyMs);
    return () => clearInterval(timer);
  }, [ticking, everyMs]);
  return now;
}

export function Elapsed({ start, end }: { start?: string | number; end?: string | number | null }) {
  const now = useNow(!end);
  return start ? duration(new Date(end ?? now).getTime() - new Date(start).getTime()) : null;
}
